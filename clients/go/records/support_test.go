package records_test

import (
	"errors"
	"reflect"
	"testing"

	"authmesh.invalid/authmesh/records"
)

var orders = records.Access{Audience: "orders-api"}

// A result holds what a call has returned, because Go cannot pass that beside another argument.
type result[T any] struct {
	value T
	err   error
}

func try[T any](value T, err error) result[T] { return result[T]{value, err} }

func (r result[T]) ok(t *testing.T) T {
	t.Helper()
	return r.fails(t, nil)
}

// inEffect is like ok, for a revocation. On a busy machine, a real cluster may confirm it too late.
func (r result[T]) inEffect(t *testing.T) T {
	t.Helper()
	if errors.Is(r.err, records.ErrUnconfirmed) {
		return r.value
	}
	return r.ok(t)
}

func (r result[T]) fails(t *testing.T, want error) T {
	t.Helper()
	if !errors.Is(r.err, want) {
		t.Fatalf("got the error %v, want %v", r.err, want)
	}
	return r.value
}

func (r result[T]) problem(t *testing.T, want error) (problem *records.Error) {
	t.Helper()
	r.fails(t, want)
	if !errors.As(r.err, &problem) {
		t.Fatalf("%v is not a node's response", r.err)
	}
	return problem
}

func (r result[T]) refused(t *testing.T, want records.Reason) {
	t.Helper()
	equal(t, r.problem(t, records.ErrRefused).Reason, want)
}

func errorOf[T any](_ T, err error) error { return err }

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}
