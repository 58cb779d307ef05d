package route

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// Answer is the result of a request to one further group.
type Answer[T any] struct {
	Group uint32
	Value T
	Err   error // names the group
}

// Numbers returns the further groups that may hold data, in order.
func (t *Table) Numbers(ctx context.Context) ([]uint32, error) {
	list, _, err := t.Groups(ctx)
	if err != nil {
		return nil, err
	}
	list = slices.AppendSeq(list, maps.Keys(t.counts()))
	slices.Sort(list)
	return slices.DeleteFunc(slices.Compact(list), func(number uint32) bool { return t.groupRemoved(ctx, number) }), nil
}

// Each runs call for all of Numbers in parallel, and returns the answers in that order. Only ctx limits the wait.
// If the groups cannot be listed, the only answer is that error, for group 0.
func Each[T any](ctx context.Context, t *Table, call func(number uint32, c *client.Client) (T, error)) []Answer[T] {
	numbers, err := t.Numbers(ctx)
	if err != nil {
		return []Answer[T]{{Err: fsapi.Wrap(fsapi.KindOf(err), err, "further groups")}}
	}
	return each(t, numbers, call)
}

func each[T any](t *Table, groups []uint32, call func(number uint32, c *client.Client) (T, error)) []Answer[T] {
	return peer.Gather(groups, func(number uint32) Answer[T] {
		v, err := call(number, t.Client(number))
		return Answer[T]{number, v, InGroup(number, err)}
	})
}

// CallEach is Each for one request. It waits up to ChangeTimeout.
func CallEach[Req, Resp any](ctx context.Context, t *Table, r apiv1.JSON[Req, Resp], req Req) []Answer[Resp] {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	return Each(ctx, t, func(_ uint32, c *client.Client) (Resp, error) { return client.Invoke(ctx, c, r, req) })
}

// listTimeout is how long a listing waits for a further group.
const listTimeout = 10 * time.Second

// Gather is CallEach for a listing that is of use without some groups. It returns the answers that came, and in one
// line why the others did not.
func Gather[Req, Resp any](ctx context.Context, t *Table, r apiv1.JSON[Req, Resp], req Req) (answers []Answer[Resp], missing string) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	answers = CallEach(ctx, t, r, req)
	if err := Failures(answers); err != nil {
		missing = problem.OneLine(err)
	}
	return slices.DeleteFunc(answers, func(a Answer[Resp]) bool { return a.Err != nil }), missing
}

// InGroup adds the group to the text of an error; nil stays nil.
func InGroup(number uint32, err error) error {
	return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprint("group ", number))
}

// Failures joins the errors of answers.
func Failures[T any](answers []Answer[T]) (err error) {
	for i := range answers {
		err = errors.Join(err, answers[i].Err)
	}
	return err
}
