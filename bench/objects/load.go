package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/bench/rig"
)

// shape is the objects and clients of some rows.
type shape struct {
	bytes, clients int
	unit           float64 // what one request counts
	compressible   bool
}

// row is a measure.
type row struct {
	name, title string // for -only, and for the table
	shape       shape
	writes      bool
	do          func(*load, context.Context, *client) error
}

// chosen are the rows to measure, in their order.
func (o *options) chosen() []row {
	small, large := shape{4 << 10, 16, 1, false}, shape{8 << 20, 4, 8, false}
	programs := shape{8 << 20, 4, 8, true}
	return slices.DeleteFunc([]row{
		{"put-4k", "PUT 4 KiB /s", small, true, (*load).put},
		{"get-4k", "GET 4 KiB /s", small, false, (*load).get},
		{"head", "HEAD /s", small, false, (*load).head},
		{"list", "list 100 keys /s", small, false, (*load).listFirst},
		{"list-after", "list 100 keys after a random one /s", small, false, (*load).listAfter},
		{"put-8m", "PUT 8 MiB, MiB/s", large, true, (*load).put},
		{"get-8m", "GET 8 MiB, MiB/s", large, false, (*load).get},
		{"put-programs", "PUT 8 MiB of programs, MiB/s", programs, true, (*load).put},
		{"get-programs", "GET 8 MiB of programs, MiB/s", programs, false, (*load).get},
	}, func(r row) bool { return !o.only.MatchString(r.name) })
}

const (
	prefixes    = 16
	page        = 100 // keys of a listing
	verifyEvery = 64  // one in so many answers is checked: the clients share the processors with the server
	// fewestSmall objects fill the first page of every prefix, however slowly a server takes them.
	fewestSmall = prefixes * (page + 1)
)

// load is the objects of one size on one server.
type load struct {
	bucket  *rig.Bucket
	server  *rig.Machine
	shape   shape
	span    time.Duration
	clients []client
	made    atomic.Int64
}

// client is one connection's buffers.
type client struct {
	content []byte
	answer  bytes.Buffer
}

func newLoad(b *rig.Bucket, m *rig.Machine, s shape, span time.Duration) *load {
	l := &load{bucket: b, server: m, shape: s, span: span, clients: make([]client, s.clients)}
	for i := range l.clients {
		l.clients[i].content = make([]byte, s.bytes)
		_, _ = rand.NewChaCha8([32]byte{1}).Read(l.clients[i].content) // it never fails
	}
	return l
}

// usePrograms replaces the clients' content by samples from all over 512 MiB of programs.
func (l *load) usePrograms(ctx context.Context) error {
	const sample = 256 << 10 // about a chunk, so that compression finds as much as in the whole
	data, err := rig.Programs(ctx, 512<<20)
	if err != nil {
		return err
	}
	stride := len(data) / l.shape.bytes
	for i := range l.clients {
		for at := 0; at < l.shape.bytes; at += sample {
			copy(l.clients[i].content[at:], data[at*stride:][:sample])
		}
	}
	return nil
}

// measure is the rate of a row. Objects that it needs are made first.
func (l *load) measure(ctx context.Context, r row) (float64, error) {
	var err error
	if !r.writes && l.made.Load() == 0 {
		_, err = l.repeat(ctx, (*load).put, within(l.span))
	}
	if !r.writes && l.shape.unit == 1 && err == nil {
		_, err = l.repeat(ctx, (*load).put, func() bool { return l.made.Load() < fewestSmall })
	}
	if err != nil {
		return 0, err
	}
	return l.repeat(ctx, r.do, within(l.span))
}

func within(span time.Duration) func() bool {
	end := time.Now().Add(span)
	return func() bool { return time.Now().Before(end) }
}

// repeat has all clients send requests while more holds, and returns their rate.
func (l *load) repeat(ctx context.Context, do func(*load, context.Context, *client) error, more func() bool) (float64, error) {
	var all errgroup.Group
	var done atomic.Int64
	begin := time.Now()
	for i := range l.clients {
		all.Go(func() (err error) {
			for err == nil && more() {
				err = do(l, ctx, &l.clients[i])
				done.Add(1)
			}
			return err
		})
	}
	err := all.Wait()
	return float64(done.Load()) * l.shape.unit / time.Since(begin).Seconds(), err
}

func (l *load) path(i int64) string {
	if l.shape.compressible {
		return fmt.Sprintf("/programs/%d/o%d", i%prefixes, i)
	}
	return fmt.Sprintf("/%d/%d/o%d", l.shape.bytes, i%prefixes, i)
}

// contentOf is that of the i-th object. No 4 KiB of it come twice.
func (c *client) contentOf(i int64) []byte {
	for at := 0; at < len(c.content); at += 4096 {
		binary.LittleEndian.PutUint64(c.content[at:], uint64(i))
	}
	return c.content
}

func (l *load) put(ctx context.Context, c *client) error {
	i := l.made.Add(1) - 1
	_, err := l.bucket.Do(ctx, l.server, rig.Request{Method: http.MethodPut, Path: l.path(i), Body: c.contentOf(i)}, io.Discard)
	return err
}

func (l *load) get(ctx context.Context, c *client) error {
	i := rand.Int64N(l.made.Load())
	return l.read(ctx, c, rig.Request{Path: l.path(i)}, func(answer []byte) bool { return bytes.Equal(answer, c.contentOf(i)) })
}

func (l *load) head(ctx context.Context, _ *client) error {
	_, err := l.bucket.Do(ctx, l.server, rig.Request{Method: http.MethodHead, Path: l.path(rand.Int64N(l.made.Load()))}, io.Discard)
	return err
}

// listFirst asks for the same few pages again and again, as programs do that watch a prefix.
func (l *load) listFirst(ctx context.Context, c *client) error {
	q := rig.Request{Query: fmt.Sprintf("list-type=2&max-keys=%d&prefix=%d%%2F%d%%2F", page, l.shape.bytes, rand.IntN(prefixes))}
	return l.read(ctx, c, q, isFullPage)
}

// listAfter asks for a page that was hardly asked for before. The keys after prefix 9 would not fill one.
func (l *load) listAfter(ctx context.Context, c *client) error {
	i := rand.Int64N(l.made.Load()/prefixes)*prefixes + rand.Int64N(9)
	q := rig.Request{Query: fmt.Sprintf("list-type=2&max-keys=%d&prefix=%[2]d%%2F&start-after=%[2]d%%2F%d%%2Fo%d", page, l.shape.bytes, i%prefixes, i)}
	return l.read(ctx, c, q, isFullPage)
}

func isFullPage(answer []byte) bool { return bytes.Count(answer, []byte("<Key>")) == page }

// read sends a GET, and now and then checks the answer.
func (l *load) read(ctx context.Context, c *client, q rig.Request, right func(answer []byte) bool) error {
	q.Method = http.MethodGet
	if rand.IntN(verifyEvery) != 0 {
		_, err := l.bucket.Do(ctx, l.server, q, io.Discard)
		return err
	}
	c.answer.Reset()
	_, err := l.bucket.Do(ctx, l.server, q, &c.answer)
	if err == nil && !right(c.answer.Bytes()) {
		err = fmt.Errorf("wrong answer to GET %s?%s", q.Path, q.Query)
	}
	return err
}
