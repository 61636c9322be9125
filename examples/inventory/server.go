package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
)

const maxBodyBytes = 64 << 10

// serve answers requests at addr until ctx ends, and then finishes those that have begun.
func serve(ctx context.Context, out io.Writer, service *Service, addr string) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "listening at http://%s\n", listener.Addr())

	server := &http.Server{Handler: routes(service), ReadHeaderTimeout: timeout}

	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		return server.Shutdown(ctx)
	}
}

func routes(service *Service) http.Handler {
	limit := &limiter{byKind: make(map[requestKind]int)}
	mux := http.NewServeMux()
	mux.Handle("POST /restock/{sku}/{quantity}", handler(service, limit, "restock"))
	mux.Handle("POST /reserve/{sku}/{quantity}/{order}", handler(service, limit, "reserve"))
	mux.Handle("POST /reserve/{order}", http.MaxBytesHandler(cartHandler(service, limit), maxBodyBytes))
	mux.Handle("GET /report/{sku}", handler(service, limit, "report"))
	mux.Handle("GET /ready", respond(func(ctx context.Context, _ io.Writer, _ *http.Request) error {
		return lock.Check(ctx, service.stock.Unwrap()) // an instance is of use without its reports
	}))
	return mux
}

func handler(service *Service, limit *limiter, command string) http.Handler {
	return respond(func(ctx context.Context, out io.Writer, r *http.Request) error {
		sku := r.PathValue("sku")
		args := []string{command, sku, r.PathValue("quantity"), r.PathValue("order")}
		return limit.do(command, []string{sku}, func() error { return dispatch(ctx, out, service, args) })
	})
}

// cartHandler takes a form such as lamp=3&desk=1.
func cartHandler(service *Service, limit *limiter) http.Handler {
	return respond(func(ctx context.Context, _ io.Writer, r *http.Request) error {
		if err := r.ParseForm(); err != nil {
			return fmt.Errorf("%w: %w", ErrCart, err)
		}
		if len(r.Form) == 0 {
			return fmt.Errorf("%w: send a form such as lamp=3&desk=1", ErrCart)
		}
		cart := Cart{}
		for sku, quantities := range r.Form {
			for _, quantity := range quantities {
				if err := cart.add(sku, quantity); err != nil {
					return fmt.Errorf("%w, as in lamp=3&desk=1", err)
				}
			}
		}
		return limit.do("reserve", cart.SKUs(), func() error { return service.Reserve(ctx, r.PathValue("order"), cart) })
	})
}

// respond runs handle with a timeout, and sends its error.
func respond(handle func(context.Context, io.Writer, *http.Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		err := handle(ctx, w, r)
		if err == nil {
			return
		}
		status := httpStatus(err)
		if status == http.StatusServiceUnavailable {
			w.Header().Set("Retry-After", "1")
		}
		http.Error(w, err.Error(), status)
	}
}

func httpStatus(err error) int {
	switch {
	case errors.Is(err, ErrQuantity), errors.Is(err, ErrCart), errors.Is(err, lock.ErrInvalid):
		return http.StatusBadRequest
	case errors.Is(err, ErrUnknownSKU):
		return http.StatusNotFound
	case errors.Is(err, ErrOutOfStock), errors.Is(err, ErrConflict):
		return http.StatusConflict
	case errors.Is(err, fence.ErrUnconfirmed):
		return http.StatusInternalServerError // the write may have been committed
	case errors.Is(err, fence.ErrStale): // which may match ErrLost too
		return http.StatusServiceUnavailable // the request's only write was refused
	case errors.Is(err, lock.ErrLost):
		return http.StatusInternalServerError
	case errors.Is(err, errBusy), errors.Is(err, lock.ErrHeld), errors.Is(err, lock.ErrUnavailable):
		return http.StatusServiceUnavailable // nothing was written, so another instance may try
	}
	return http.StatusInternalServerError
}
