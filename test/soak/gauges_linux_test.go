package soak

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/harness"
)

const mib = 1 << 20

// meter collects the samples of all gauges.
type meter struct{ gauges []*gauge }

func (m *meter) add(name string, noise, value float64) {
	i := slices.IndexFunc(m.gauges, func(g *gauge) bool { return g.name == name })
	if i < 0 {
		i, m.gauges = len(m.gauges), append(m.gauges, &gauge{name: name, noise: noise})
	}
	m.gauges[i].samples = append(m.gauges[i].samples, value)
}

// latest returns the last samples, in the order of the table.
func (m *meter) latest() (text string) {
	for _, g := range m.gauges {
		text += fmt.Sprintf(" %.0f", g.samples[len(g.samples)-1])
	}
	return text
}

// sample reads every gauge once.
//
// Eviction keeps the disk and the NAS below a mark whatever they hold, so their totals would hide dead space. It has two
// parts instead: the stored segments, which must level off since the files do, and all that a drive holds besides.
// Nothing is evicted from the bucket, so its total shows dead space without the server's word for it.
func (h *home) sample(m *meter) {
	ctx, cancel := context.WithTimeout(h.Context(), harness.Timeout)
	defer cancel()
	c := client.Dial("", "", h.Path("data/strake"))
	defer c.CloseIdle()
	status, err := client.Call[api.Status](ctx, c, http.MethodGet, "/v1/status", nil)
	h.must(err)
	resp, err := c.Do(ctx, http.MethodGet, "/metrics", nil, nil, nil)
	h.must(err)
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	h.must(err)

	h.sampleProcess(m, "server", h.server)
	m.add("server: heap, MiB", 8, h.number(string(metrics), "go_memstats_heap_alloc_bytes ")/mib)
	m.add("server: goroutines", 10, h.number(string(metrics), "go_goroutines "))
	h.sampleProcess(m, "laptop", h.mount)
	m.add("segments, MiB", 16, float64(status.Redundancy.Stored.Bytes)/mib)
	for _, drive := range []struct{ name, dir string }{{"disk", "disk"}, {"nas", "export"}, {"cloud", "s3"}} {
		i := slices.IndexFunc(status.Drives, func(d api.Drive) bool { return d.Name == drive.name })
		m.add(drive.name+": other files, MiB", 16, float64(h.diskUsage(drive.dir)-status.Drives[i].Bytes)/mib)
	}
	m.add("cloud: all files, MiB", 16, float64(h.diskUsage("s3"))/mib)
	m.add("data directory, MiB", 16, float64(h.diskUsage("data"))/mib)
}

func (h *home) sampleProcess(m *meter, name string, p *harness.Process) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid()))
	h.must(err)
	descriptors, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.Pid()))
	h.must(err)
	// Each drive has a cache of open segments, whose swings would hide a slow leak of other descriptors.
	all := len(descriptors)
	descriptors = slices.DeleteFunc(descriptors, func(link string) bool {
		file, _ := os.Readlink(link) // it may have been closed
		return strings.Contains(file, "/seg/")
	})
	m.add(name+": memory, MiB", 8, h.number(string(status), "RssAnon:")/1024)
	m.add(name+": descriptors", 5, float64(len(descriptors)))
	if p == h.server {
		m.add(name+": open segments", 40, float64(all-len(descriptors)))
	}
}

// number returns the one that follows label at the start of a line.
func (h *home) number(text, label string) (n float64) {
	_, rest, _ := strings.Cut(text, "\n"+label)
	if _, err := fmt.Sscan(rest, &n); err != nil {
		h.Fatalf("%s %v in:\n%s", label, err, text)
	}
	return n
}

// diskUsage is du(1) of a directory whose files come and go.
func (h *home) diskUsage(name string) (bytes int64) {
	h.must(filepath.Walk(h.Path(name), func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			bytes += 512 * info.Sys().(*syscall.Stat_t).Blocks
		} else if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}))
	return bytes
}
