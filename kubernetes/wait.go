package kubernetes

import (
	"context"
	"iter"
	"net/http"
	"strings"

	coordination "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/watch"
)

// Watch implements [lease.Watcher].
func (l *leases) Watch(ctx context.Context, key, version string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		_, resourceVersion, _ := strings.Cut(version, "/")
		w, err := l.watch(ctx, key, resourceVersion)
		if err != nil {
			yield("", l.classifyError(err, "watch"))
			return
		}
		defer w.Stop()
		if version == "" && !yield("", nil) { // the server begins with an event for the Lease, if there is one
			return
		}
		for event := range w.ResultChan() {
			object, ok := event.Object.(*coordination.Lease)
			if !ok {
				yield("", l.classifyError(apierrors.FromObject(event.Object), "watch"))
				return
			}
			data := object.Annotations[annotationRecord]
			if event.Type == watch.Deleted {
				data = ""
			}
			if !yield(data, nil) {
				return
			}
		}
	}
}

func (l *leases) watch(ctx context.Context, key, resourceVersion string) (watch.Interface, error) {
	return l.request(http.MethodGet, l.namespace).
		Param("watch", "true").Param("fieldSelector", "metadata.name="+leaseName(key)).Param("resourceVersion", resourceVersion).
		Watch(withoutLogs(ctx))
}
