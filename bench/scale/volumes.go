package main

import (
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// volumeSteps are done at each number of volumes.
var volumeSteps = []step{
	{name: "create", unit: "volume", always: true, run: (*measure).makeVolumes},
	{name: "list", unit: "volume", run: (*measure).listVolumes},
	{name: "write", unit: "file, each in another volume", run: (*measure).writeVolumes},
	{name: "idle", unit: "idle second", run: (*measure).idle},
	{name: "status", unit: "strake status", run: (*measure).status},
	{name: "metrics", unit: "metrics scrape", run: (*measure).metrics},
	{name: "df", unit: "statfs(2)", run: (*measure).df},
	{name: "mount", unit: "mounting a volume, and unmounting it", run: (*measure).mountVolume},
	{name: "fsck", unit: "volume", run: (*measure).fsck},
	{name: "backup", unit: "volume", run: (*measure).backupAll},
	{name: "stop", unit: "volume", run: (*measure).stopVolumes},
	{name: "start", unit: "volume", always: true, run: (*measure).startVolumes},
}

func volumeName(i int) string { return fmt.Sprintf("v%06d", i) }

func (m *measure) volumes() (int, error) {
	l, err := client.Call[api.Volumes](m.ctx, m.s.client, "GET", "/v1/admin/volumes", nil)
	return len(l.Volumes), err
}

// makeVolumes makes volumes until there are as many as the size wants, the default
// one included.
func (m *measure) makeVolumes() (int, error) {
	have, err := m.volumes()
	if err != nil {
		return 0, err
	}
	for i := have; i < m.n; i++ {
		if err := m.makeVolume(volumeName(i)); err != nil {
			return 0, err
		}
	}
	return max(m.n-have, 0), nil
}

// makeVolume tries again in a cluster, where a leader may change on a busy machine.
func (m *measure) makeVolume(name string) error {
	create := func() error {
		_, err := client.Call[api.Volume](m.ctx, m.s.client, "POST", "/v1/admin/volumes", api.VolumeCreate{Name: name})
		return err
	}
	if err := create(); err == nil || m.o.groups == 0 {
		return err
	}
	return until(m.ctx, func() error {
		if _, err := client.Call[api.Volume](m.ctx, m.s.client, "GET", "/v1/admin/volumes/show", api.Named{Name: name}); err == nil {
			return nil
		}
		return create()
	})
}

func (m *measure) listVolumes() (int, error) {
	n, err := m.volumes()
	if err == nil && n != m.n {
		err = fmt.Errorf("there are %d volumes", n)
	}
	return n, err
}

// writeVolumes puts a small file into each volume of a sample.
func (m *measure) writeVolumes() (int, error) {
	n := min(m.n-1, m.o.samples)
	for i := range n {
		_, err := client.Call[api.BatchResult](m.ctx, m.s.client, "POST", "/v1/batch", api.Batch{
			Volume: volumeName(1 + i), Ops: []api.BatchOp{{Op: "put", Path: "note", Data: []byte(volumeName(i))}},
		})
		if err != nil {
			return 0, err
		}
	}
	return n, nil
}

func (m *measure) idle() (int, error) {
	const seconds = 20
	select {
	case <-m.ctx.Done():
		return 0, m.ctx.Err()
	case <-time.After(seconds * time.Second):
		return seconds, nil
	}
}

func (m *measure) mountVolume() (int, error) {
	const times = 5
	dir := m.o.dir + "/one"
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return 0, err
	}
	for i := range times {
		mount := api.MountReq{Volume: volumeName(m.n - 1 - i), Dir: dir}
		if _, err := client.Call[api.Mounted](m.ctx, m.s.client, "POST", "/v1/admin/mount", mount); err != nil {
			return 0, err
		}
		var st syscall.Stat_t
		if err := syscall.Stat(dir, &st); err != nil {
			return 0, err
		}
		if _, err := client.Call[api.Empty](m.ctx, m.s.client, "POST", "/v1/admin/umount", mount); err != nil {
			return 0, err
		}
	}
	return times, nil
}

func (m *measure) stopVolumes() (int, error) {
	_, err := m.stop()
	return m.n, err
}

func (m *measure) startVolumes() (int, error) {
	started, err := m.start()
	return started * m.n, err
}
