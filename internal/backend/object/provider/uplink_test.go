package provider_test

import (
	"context"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
)

// sharedLine is a provider behind a line of 1 MiB/s that its uploads share equally. It never answers for the key "hung".
type sharedLine struct {
	provider.API
	busy chan struct{}
}

func (sharedLine) Traits() provider.Traits { return provider.Traits{} }

func (l sharedLine) Put(ctx context.Context, key string, body *io.SectionReader, _ provider.PutOptions) (object.Version, error) {
	_, err := io.Copy(l, provider.PaceBody(ctx, body))
	if key == "hung" {
		<-ctx.Done()
	}
	return "1", err
}

func (l sharedLine) Write(p []byte) (int, error) {
	l.busy <- struct{}{}
	time.Sleep(time.Duration(len(p)) * time.Second >> 20)
	<-l.busy
	return len(p), nil
}

// The times are those of the bubble, so they count the MiB that went over the line.
func TestSmallUploadGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := provider.New(sharedLine{busy: make(chan struct{}, 1)}, provider.Options{})
		if err != nil {
			t.Fatal(err)
		}
		data, start := make([]byte, 9<<20), time.Now()
		var large sync.WaitGroup
		for range 9 {
			large.Go(func() { object.PutBytes(t.Context(), s, "large", data, object.Condition{}) })
		}
		synctest.Wait()
		_, err = object.PutBytes(t.Context(), s, "small", data[:1<<20], object.Condition{})
		if took := time.Since(start); err != nil || took > 3*time.Second {
			t.Errorf("1 MiB beside nine large uploads took %v: %v", took, err)
		}
		go object.PutBytes(t.Context(), s, "hung", data[:1<<20], object.Condition{})
		large.Wait()
		if took := time.Since(start); took != 83*time.Second {
			t.Errorf("83 MiB took %v: the line was idle", took)
		}
	})
}
