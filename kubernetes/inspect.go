package kubernetes

import (
	"context"
	"iter"
	"net/http"
	"strconv"
	"time"

	coordination "k8s.io/api/coordination/v1"

	"github.com/interlock-go/lock/internal/stores/lease"
)

const pageSize = 500

// List implements [lease.Lister].
func (l *leases) List(ctx context.Context, prefix string) iter.Seq2[lease.Snapshot, error] {
	return func(yield func(lease.Snapshot, error) bool) {
		for next := ""; ; {
			page, now, err := l.page(ctx, labelPrefix+"="+prefixLabel(prefix), next)
			if err != nil {
				yield(lease.Snapshot{}, err)
				return
			}
			for i := range page.Items {
				if s, err := snapshot(&page.Items[i], now); !yield(s, l.monitor.Doubt(err)) || err != nil {
					return
				}
			}
			if next = page.Continue; next == "" {
				return
			}
		}
	}
}

func (l *leases) page(ctx context.Context, selector, next string) (*coordination.LeaseList, time.Time, error) {
	request := l.request(http.MethodGet, l.namespace).Param("labelSelector", selector).Param("limit", strconv.Itoa(pageSize))
	if next != "" {
		request.Param("continue", next)
	}
	page := new(coordination.LeaseList)
	now, err := l.do(ctx, request, page)
	return page, now, l.classifyError(err, "list")
}
