package provider_test

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
)

// slowParts is a provider that reads some bytes of a part, and responds after a delay.
type slowParts struct {
	provider.API
	provider.Upload
	reads int64
	delay time.Duration
}

func (p *slowParts) Begin(ctx context.Context, key string, o provider.PutOptions) (_ provider.Upload, err error) {
	p.Upload, err = p.API.Begin(ctx, key, o)
	return p, err
}

func (p *slowParts) Part(ctx context.Context, _ int, body *io.SectionReader) error {
	_, err := io.CopyN(io.Discard, provider.PaceBody(ctx, body), p.reads)
	select {
	case <-time.After(p.delay):
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestAbortAwaitsPartsThatWereSent(t *testing.T) {
	const partSize = 100
	for name, c := range map[string]struct {
		reads       int64
		delay, want time.Duration
	}{
		"sent":        {partSize, time.Second, time.Second},
		"partly sent": {partSize - 1, time.Second, 0},
		"no response": {partSize, time.Hour, provider.DefaultTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := mem.New(mem.Options{})
			s, err := provider.New(&slowParts{API: b, reads: c.reads, delay: c.delay}, provider.Options{PartSize: partSize})
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			w, err := s.Create(t.Context(), "x", 0, object.Condition{})
			if err == nil {
				_, err = w.Write(make([]byte, partSize+1))
			}
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			start := time.Now()
			w.Abort()
			if got := time.Since(start); got != c.want || b.Uploads() != 0 {
				t.Errorf("%s: aborted after %v, want %v; %d uploads are left", name, got, c.want, b.Uploads())
			}
		})
	}
}
