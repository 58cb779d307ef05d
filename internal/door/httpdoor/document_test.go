package httpdoor

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestDocumentBounds(t *testing.T) {
	xml := func(b []byte, parse func() error) error { return ParseXML(t.Context(), b, 1000, parse) }
	json := func(b []byte, parse func() error) error { return ParseJSON(t.Context(), b, parse) }
	for name, c := range map[string]struct {
		parser func([]byte, func() error) error
		text   string
		ok     bool
	}{
		"nested XML":    {xml, strings.Repeat("<a>", 2<<20), false},
		"many elements": {xml, "<a>" + strings.Repeat("<b/>", 2<<20), false},
		"attributes":    {xml, "<a" + strings.Repeat(` b=">"`, 1<<20) + ">", false},
		"XML in bounds": {xml, strings.Repeat("<a>", maxNesting) + strings.Repeat("=", 2*maxTag) + strings.Repeat("</a>", maxNesting), true},
		"nested JSON":   {json, strings.Repeat("[", 1000), false},
		"many objects":  {json, "[" + strings.Repeat("{},", 1<<20), false},
		"many values":   {json, "[" + strings.Repeat("0,", 1<<20), false},
		"JSON strings":  {json, `["\"` + strings.Repeat("[{,", 1<<20) + `"]`, true},
	} {
		b, parsed := []byte(c.text), false
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := c.parser(b, func() error { parsed = true; return nil })
		runtime.ReadMemStats(&after)
		if parsed != c.ok || errors.Is(err, fsapi.Invalid) == c.ok {
			t.Errorf("%s: parsed %v, %v", name, parsed, err)
		}
		if n := after.TotalAlloc - before.TotalAlloc; n > 1<<20 {
			t.Errorf("%s: the check allocated %d bytes", name, n)
		}
	}
}

// read has a server read a body, and calls then while the request holds it.
func (n *Network) read(ctx context.Context, body io.Reader, most int, then func([]byte, error)) {
	n.handler("test", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		then(ReadDocument(r, r.Body, most))
	})).ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/", body))
}

func TestReadDocument(t *testing.T) {
	const most = 5 * unit
	n := &Network{Bodies: NewBudget(most, 0)}
	for _, size := range []int{0, 1, unit - 1, unit, unit + 1, most, most + 1} {
		text := bytes.Repeat([]byte("x"), size)
		for _, body := range []io.Reader{bytes.NewReader(text), io.MultiReader(bytes.NewReader(text))} { // with and without a length
			n.read(t.Context(), body, most, func(b []byte, err error) {
				if size > most && !errors.Is(err, fsapi.TooBig) || size <= most && (err != nil || !bytes.Equal(b, text)) {
					t.Errorf("%d bytes: got %d, %v", size, len(b), err)
				}
			})
		}
	}
}

func TestBudget(t *testing.T) {
	const size = 8 * unit
	n := &Network{Bodies: NewBudget(size, 0)}
	large := func() io.Reader { return bytes.NewReader(make([]byte, 4*size)) }
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	n.read(t.Context(), large(), 4*size, func(_ []byte, err error) {
		if err != nil {
			t.Errorf("one request may overdraw the budget: %v", err)
		}
		n.read(gone, large(), 4*size, func(_ []byte, err error) {
			if !errors.Is(err, fsapi.Interrupted) {
				t.Errorf("a second one must wait until its client leaves: %v", err)
			}
		})
		n.read(gone, strings.NewReader("small"), size, func(_ []byte, err error) {
			if err != nil {
				t.Errorf("a small one never waits: %v", err)
			}
		})
	})
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			n.read(t.Context(), large(), 4*size, func(_ []byte, err error) {
				if err != nil {
					t.Errorf("requests must take turns: %v", err)
				}
			})
		})
	}
	all.Wait()
	if left := len(n.Bodies.units) + len(n.Bodies.overdraft); left != 0 {
		t.Errorf("%d units were not given back", left)
	}
}
