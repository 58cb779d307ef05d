package main

import (
	"bytes"
	crand "crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// What a terabyte of real data has.
const (
	segmentsPerTB = 15_000    // of 64 MiB
	chunksPerTB   = 3_400_000 // of 290 KiB
)

// The shape of the large store. It has as many segments as a real one, but each holds only a few chunks, which compress to 50 bytes.
const (
	chunkBytes    = 4096
	chunksPerFile = 16
	snapshots     = 47 // 24 hourly, 7 daily, 4 weekly and 12 monthly
	changedFiles  = 10 // between two snapshots
)

// The steps of which a month is made.
const (
	stepFill     = "fill"
	stepIdle     = "idle"
	stepChanging = "changing"
	stepShallow  = "scrub shallow"
	stepDeep     = "scrub deep"
	stepOrphans  = "orphans"
	stepSpread   = "spread"
	stepRelayout = "relayout"
	stepBackup   = "metadata backup"
	stepDrill    = "drill, a disk"
	stepMachine  = "drill, the machine"
	stepRebuild  = "rebuild"
)

// largeSteps are done at each number of terabytes. The unit of each is one run, except where it says otherwise.
var largeSteps = []step{
	{name: stepFill, unit: "terabyte", always: true, run: (*measure).grow},
	{name: "stop", linear: true, run: (*measure).stop},
	{name: "start", linear: true, always: true, run: (*measure).start},
	{name: "start after kill", linear: true, unit: "until a new file is in the bucket", run: (*measure).copyAfterKill},
	{name: stepIdle, unit: "minute", run: (*measure).idleMinutes},
	{name: stepChanging, unit: "minute with a new directory each second", run: (*measure).changingMinute},
	{name: "status", unit: "strake status", run: (*measure).status},
	{name: "metrics", unit: "metrics scrape", run: (*measure).metrics},
	{name: "durability", linear: true, run: commandStep("durability")},
	{name: "gc", linear: true, run: jobStep("gc")},
	{name: "compact", linear: true, run: jobStep("compact")},
	{name: "defrag", linear: true, run: jobStep("defrag")},
	{name: stepShallow, linear: true, run: jobStep("scrub", "shallow")},
	{name: stepDeep, linear: true, run: jobStep("scrub", "deep", "auto")},
	{name: stepOrphans, linear: true, run: jobStep("orphans")},
	{name: stepSpread, linear: true, run: jobStep("spread")},
	{name: stepRelayout, linear: true, run: jobStep("relayout", "main")},
	{name: "snapshot", unit: "a new one, and the oldest deleted", run: (*measure).rotateSnapshot},
	{name: stepBackup, linear: true, run: (*measure).backupOnce},
	{name: stepDrill, linear: true, run: commandStep("drill", "--without", "disk1", "--alone")},
	{name: stepMachine, linear: true, run: (*measure).drillMachine},
	{name: stepRebuild, linear: true, unit: "of one disk of the mirror", run: (*measure).rebuild},
}

// commandStep runs a command that must succeed.
func commandStep(args ...string) func(*measure) (int, error) {
	return func(m *measure) (int, error) { return 1, m.s.command(m.ctx, args...) }
}

// jobStep runs a job to its end.
func jobStep(args ...string) func(*measure) (int, error) {
	return commandStep(slices.Concat([]string{"job", "start", "--wait"}, args)...)
}

// largeStore is what the large store holds.
type largeStore struct {
	terabytes int
	files     int
	snapshots int // taken; the newest are kept
}

func largeFile(i int) string { return fmt.Sprintf("%s/%d/%d", treeDir, i/fanout, i%fanout) }

// writeLarge writes the i-th file with new content.
func (m *measure) writeLarge(i int) error {
	const random = 24 // bytes of each chunk
	if i%fanout == 0 {
		if err := os.MkdirAll(m.s.path(fmt.Sprintf("%s/%d", treeDir, i/fanout)), 0o755); err != nil {
			return err
		}
	}
	content := bytes.Repeat([]byte{'x'}, chunksPerFile*chunkBytes)
	for chunk := range slices.Chunk(content, chunkBytes) {
		_, _ = crand.Read(chunk[:random]) // never fails
	}
	return os.WriteFile(m.s.path(largeFile(i)), content, 0o644)
}

func (m *measure) readStatus() (api.Status, error) {
	return client.Call[api.Status](m.ctx, m.s.client, "GET", "/v1/status", nil)
}

// grow writes files until the store has the segments of m.n terabytes, and takes all snapshots anew on the way.
func (m *measure) grow() (int, error) {
	l := &m.s.large
	if l.files == 0 {
		// The second policy makes the weekly relayout look at the volume.
		err := errors.Join(
			m.s.command(m.ctx, "policy", "set", "/", "copies=hot:2,cold:1", "chunking=fixed:"+strconv.Itoa(chunkBytes)),
			os.MkdirAll(m.s.path("scratch"), 0o755),
			m.s.command(m.ctx, "policy", "set", "/scratch", "copies=hot:1"))
		if err != nil {
			return 0, err
		}
	}
	had := l.terabytes
	for round := 1; round <= snapshots; round++ {
		now, err := m.s.count(m.ctx)
		if err != nil {
			return 0, err
		}
		missing := had*segmentsPerTB + (m.n-had)*segmentsPerTB*round/snapshots - int(now[newSegments])
		for range missing * m.o.chunks / chunksPerFile {
			if err := m.writeLarge(l.files); err != nil {
				return 0, err
			}
			l.files++
		}
		if _, err := m.rotateSnapshot(); err != nil {
			return 0, err
		}
	}
	if err := m.s.command(m.ctx, "flush", "--copies"); err != nil {
		return 0, err
	}
	if err := m.s.rest(m.ctx, restTime); err != nil {
		return 0, err
	}
	st, err := m.readStatus()
	if err != nil {
		return 0, err
	}
	m.size.holds = holding{files: l.files, segments: st.Redundancy.Stored}
	l.terabytes = m.n
	return m.n - had, nil
}

// rotateSnapshot changes some old files, takes a snapshot, and deletes the oldest if there are too many.
func (m *measure) rotateSnapshot() (int, error) {
	l := &m.s.large
	for range changedFiles {
		if err := m.writeLarge(rand.IntN(l.files)); err != nil {
			return 0, err
		}
	}
	name := func(i int) string { return "s" + strconv.Itoa(i) }
	_, err := client.Call[api.Snapshot](m.ctx, m.s.client, "POST", "/v1/admin/snapshots", api.SnapshotCreate{Name: name(l.snapshots)})
	if l.snapshots++; err == nil && l.snapshots > snapshots {
		_, err = client.Call[api.Empty](m.ctx, m.s.client, "POST", "/v1/admin/snapshots/delete", api.SnapshotReq{Name: name(l.snapshots - snapshots - 1)})
	}
	return 1, err
}

// copyAfterKill kills the server while it writes, and ends when the next one has copied a new file to the bucket.
func (m *measure) copyAfterKill() (int, error) {
	err := m.pause(func() error { return errors.Join(m.writeLarge(0), m.s.kill()) })
	if err == nil {
		err = m.s.start(m.ctx)
	}
	if err == nil {
		err = m.writeLarge(0)
	}
	if err == nil {
		err = m.s.command(m.ctx, "flush", "--copies")
	}
	return 1, err
}

// idleMinutes lets a minute pass, in which the last changes are copied, and measures the minutes after it.
func (m *measure) idleMinutes() (int, error) {
	wait := func(d time.Duration) error {
		select {
		case <-m.ctx.Done():
			return m.ctx.Err()
		case <-time.After(d):
			return nil
		}
	}
	if err := m.pause(func() error { return wait(70 * time.Second) }); err != nil {
		return 0, err
	}
	return m.o.idle, wait(time.Duration(m.o.idle) * time.Minute)
}

func (m *measure) changingMinute() (int, error) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for i := range 60 {
		if err := os.Mkdir(m.s.path(fmt.Sprintf("scratch/%d.%d", m.n, i)), 0o755); err != nil {
			return 0, err
		}
		<-tick.C
	}
	return 1, nil
}

func (m *measure) drillMachine() (int, error) {
	if err := m.pause(func() error { return m.s.command(m.ctx, "flush", "--copies") }); err != nil { // else the last snapshot counts as lost
		return 0, err
	}
	return 1, m.s.command(m.ctx, "drill", "--without", "machine", "--keep", bucketDrive, "--password-file", m.o.dir+"/data/password")
}

func (m *measure) backupOnce() (int, error) {
	_, err := m.backupAll()
	if err == nil {
		err = filepath.Walk(m.o.dir+"/backup", func(_ string, f fs.FileInfo, err error) error {
			if err == nil && f.Mode().IsRegular() {
				m.size.holds.metadata += f.Size()
			}
			return err
		})
	}
	return 1, errors.Join(err, os.RemoveAll(m.o.dir+"/backup"))
}

// rebuild loses the second disk, and replaces it with an empty one.
func (m *measure) rebuild() (int, error) {
	disk := m.o.drives + "/disk2"
	if err := m.pause(func() error { return errors.Join(m.s.stop(), os.RemoveAll(disk), m.s.start(m.ctx)) }); err != nil {
		return 0, err
	}
	return 1, m.s.command(m.ctx, "drive", "replace", "disk2", disk, "--same-disk", "--wait")
}
