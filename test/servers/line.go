package servers

import (
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// SlowLine returns a Rule under which all uploads share a line of that many bytes per second. After cut, no upload arrives,
// although the kernel may still have its bytes.
func SlowLine(rate int) (rule Rule, cut func()) {
	l := &line{rate: rate}
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		r.Body = &slowBody{r.Body, l}
		next.ServeHTTP(w, r)
	}, func() { l.cut.Store(true) }
}

type line struct {
	rate int
	cut  atomic.Bool
	mu   sync.Mutex // held while a packet passes
}

type slowBody struct {
	io.ReadCloser
	line *line
}

// Read implements io.Reader.
func (b *slowBody) Read(p []byte) (int, error) {
	const packet = 4 << 10
	n, err := b.ReadCloser.Read(p[:min(len(p), packet)])
	b.line.mu.Lock()
	defer b.line.mu.Unlock()
	time.Sleep(time.Duration(n) * time.Second / time.Duration(b.line.rate))
	if b.line.cut.Load() {
		return 0, errors.New("the line is cut")
	}
	return n, err
}
