package device

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"time"
)

const (
	zpoolTimeout  = 5 * time.Second
	zpoolCacheAge = 10 * time.Minute
	// poolPrefix precedes the name of a pool in Place.FS, and in Place.Disk if the pool's disks are unknown.
	poolPrefix = "zfs "
)

var pools = &zpools{query: queryZpool, known: map[string]*poolState{}}

// zpools caches the devices of ZFS pools, which only zpool(8) can list. It is safe for concurrent use.
type zpools struct {
	query func(pool string) (nodes []string, err error)

	mu    sync.Mutex
	known map[string]*poolState // guarded by mu, with their fields
}

type poolState struct {
	devices []string // from the last query that succeeded
	err     error    // of the last query; errZpoolBusy while it runs
	started time.Time
	done    chan struct{} // closed when the last query ends
}

var errZpoolBusy = errors.New("'zpool status' does not answer")

// devices returns the device nodes that hold a pool's data, or nil if they are unknown. zpool can block in the kernel,
// where it cannot be killed. So only one query runs for a pool, and callers wait only for its first zpoolTimeout.
func (z *zpools) devices(pool string) []string {
	z.mu.Lock()
	p := z.known[pool]
	if p == nil {
		p = new(poolState)
		z.known[pool] = p
	}
	if !errors.Is(p.err, errZpoolBusy) && time.Since(p.started) >= zpoolCacheAge {
		p.err, p.started, p.done = errZpoolBusy, time.Now(), make(chan struct{})
		go z.refresh(pool, p)
	}
	done, wait := p.done, zpoolTimeout-time.Since(p.started)
	z.mu.Unlock()

	select {
	case <-done:
	case <-time.After(wait):
	}
	z.mu.Lock()
	defer z.mu.Unlock()
	return p.devices
}

func (z *zpools) refresh(pool string, p *poolState) {
	nodes, err := z.query(pool)
	z.mu.Lock()
	defer z.mu.Unlock()
	if err == nil {
		p.devices = nodes
	}
	p.err = err
	close(p.done)
}

// unwatched returns an entry with the cause for each pool in a Place.Disk whose disks are unknown.
func (z *zpools) unwatched(disks string) (list []Health) {
	z.mu.Lock()
	defer z.mu.Unlock()
	for name := range strings.SplitSeq(disks, "+") {
		pool, ok := strings.CutPrefix(name, poolPrefix)
		if !ok {
			continue
		}
		detail := "not all disks of the pool were found when the drive was opened"
		if p := z.known[pool]; p != nil && p.err != nil {
			detail = p.err.Error()
		}
		list = append(list, Health{Device: name, Condition: Unwatched, Detail: detail})
	}
	return list
}

func queryZpool(pool string) ([]string, error) {
	program := findProgram("zpool")
	if program == "" {
		return nil, errors.New("zpool is not installed: install the ZFS tools, and restart the server")
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, "status", "-PL", pool).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && len(exit.Stderr) > 0 {
		line, _, _ := strings.Cut(strings.TrimSpace(string(exit.Stderr)), "\n")
		err = errors.New(line)
	}
	if err != nil {
		return nil, fmt.Errorf("'zpool status' failed (%w): check that the server may open /dev/zfs, and restart it", err)
	}
	return zpoolDevices(string(out)), nil
}

// zpoolDevices reads the output of 'zpool status -PL'. A pool survives the loss of its logs, caches and spares.
func zpoolDevices(status string) (list []string) {
	vital := false
	for line := range strings.Lines(status) {
		switch f := strings.Fields(line); {
		case len(f) == 0:
		case f[0] == "config:", len(f) == 1 && (f[0] == "special" || f[0] == "dedup"):
			vital = true
		case f[0] == "errors:", len(f) == 1:
			vital = false
		case vital && strings.HasPrefix(f[0], "/"):
			list = append(list, f[0])
		}
	}
	return list
}
