package s3

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
)

// A small object is replaced in its place, so it must be read at once: also by a GET that found a large one first.
func TestSmallSuccessorIsReadAtOnce(t *testing.T) {
	r := newRig(t)
	r.openBox()
	var opens atomic.Int32
	r.fs.opening = func(context.Context) {
		if opens.Add(1) == 1 {
			r.do("PUT", "/box/f", "small")
		}
	}
	r.do("PUT", "/box/f", strings.Repeat("x", readSize+1))
	if got := r.get("f"); got != "small" {
		t.Errorf("got %d bytes, want the small object", len(got))
	}
}
