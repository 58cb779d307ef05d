package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

// mirrorBar is the least rate of fsync with journal.mirror, as a fraction of the rate without.
const mirrorBar = 0.7

// mirrorRounds is how often the two stores take turns, so that other load on the machine affects both alike.
const mirrorRounds = 10

// measureMirror compares two stores with hot:2 that differ only in journal.mirror. Each has three equal disks.
func (o *options) measureMirror(ctx context.Context) (missed bool, err error) {
	var stores [2]*turn // without and with the mirror
	for i := range stores {
		t := &turn{options: o}
		if t.dir, err = os.MkdirTemp(o.parent, "strake-commits"); err != nil {
			return false, err
		}
		defer t.close()
		if stores[i], err = t, t.startMirroredStore(ctx, i == 1); err != nil {
			return false, err
		}
	}
	fmt.Println("| fsyncs per second | journal.mirror off | on | ratio | bar | |")
	fmt.Println("|---|--:|--:|--:|--:|---|")
	for _, w := range []struct{ writers, kib int }{{1, 4}, {16, 4}, {1, 256}} {
		name := fmt.Sprintf("%dx%dKiB", w.writers, w.kib)
		if !o.only.MatchString(name) {
			continue
		}
		var rates [2]float64
		for n := range 2 * mirrorRounds {
			i := (n + n/2) % 2
			rate, err := fsyncRate(stores[i].dir+"/mnt", w.writers, w.kib<<10, o.idle/mirrorRounds)
			if err != nil {
				return false, err
			}
			rates[i] += rate / mirrorRounds
		}
		verdict := "ok"
		if rates[1] < mirrorBar*rates[0] {
			missed, verdict = true, "MISSED"
		}
		fmt.Printf("| %s | %.0f | %.0f | %.2f | %.2f | %s |\n", name, rates[0], rates[1], rates[1]/rates[0], mirrorBar, verdict)
	}
	return missed, nil
}

// startMirroredStore mounts a new store at dir/mnt.
func (t *turn) startMirroredStore(ctx context.Context, mirror bool) error {
	for _, name := range []string{"system", "a", "b"} {
		if err := t.mountSlowDisk(ctx, name); err != nil {
			return err
		}
	}
	data, config := t.dir+"/system/data", t.dir+"/strake.toml"
	if err := os.WriteFile(config, fmt.Appendf(nil, "[journal]\nmirror = %t\n", mirror), 0o600); err != nil {
		return err
	}
	t.unmountLater("mnt")
	m, err := t.machine("server")
	if err != nil {
		return err
	}
	if err := t.startStrake(ctx, m, nil, "serve", "--data", data, "--config", config, "--listen", "off", "--mount", t.dir+"/mnt"); err != nil {
		return err
	}
	for _, args := range [][]string{{"setup", "--disk", t.dir + "/a", "--disk", t.dir + "/b"}, {"setup", "--copies", "recommended"}, {"flush", "--copies"}} {
		if _, err := rig.Output(m.Command(ctx, append([]string{t.strake}, append(args, "--data", data)...)...)); err != nil {
			return err
		}
	}
	return nil
}

// fsyncRate returns the fsyncs per second of writers that each append random bytes to a new file.
func fsyncRate(dir string, writers, bytes int, duration time.Duration) (float64, error) {
	var wg sync.WaitGroup
	var count atomic.Int64
	errs, start := make([]error, writers), time.Now()
	for i := range writers {
		wg.Go(func() {
			f, err := os.CreateTemp(dir, "")
			for data := make([]byte, bytes); err == nil && time.Since(start) < duration; count.Add(1) {
				rand.Read(data)
				if _, err = f.Write(data); err == nil {
					err = f.Sync()
				}
			}
			errs[i] = errors.Join(err, f.Close())
		})
	}
	wg.Wait()
	return float64(count.Load()) / time.Since(start).Seconds(), errors.Join(errs...)
}
