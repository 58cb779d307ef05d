package site

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/replica"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// binary.ReadUvarint returns the bits read so far along with its error. They must not become the size of a buffer.
func TestReadPartRefusesABrokenLength(t *testing.T) {
	for _, size := range []int{8, 11} { // cut short, and overflowing
		_, err := readPart(bufio.NewReader(bytes.NewReader(bytes.Repeat([]byte{0xff}, size))))
		if !errors.Is(err, fsapi.IO) {
			t.Errorf("%d bytes: got %v, want an I/O error", size, err)
		}
	}
}

// Promotion beside a running source would leave two writable sites.
func TestFailingSourceIsNotLost(t *testing.T) {
	dir := datadir.Layout{Path: t.TempDir()}
	socket := client.Socket(dir.Path)
	if err := os.MkdirAll(filepath.Dir(socket), 0o700); err != nil {
		t.Fatal(err)
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusInternalServerError)
		_ = json.NewEncoder(w).Encode(api.Error{Code: int(fsapi.IO), Message: "cannot read the volume"})
	})}
	go func() { _ = server.Serve(l) }()
	r := &Replicas{o: Options{Dir: dir, Clock: clock.Real}}
	state := &replica.State{SourceAccess: []byte(`{"group": 0}`)}
	if err := r.prepareSource(t.Context(), nil, state, &api.ReplicaPromote{}); !errors.Is(err, fsapi.Busy) {
		t.Errorf("a source that answers: got %v, want a refusal", err)
	}
	_ = server.Close()
	if err := r.prepareSource(t.Context(), nil, state, &api.ReplicaPromote{}); err != nil {
		t.Errorf("a source that is down: %v", err)
	}
}
