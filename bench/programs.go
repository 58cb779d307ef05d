package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

// programsGroup measures data that compresses.
func programsGroup() group {
	return group{name: "programs", run: programs, measures: []measure{
		{name: "programs-write", what: "sequential write of a tar file of programs, with a final fsync", unit: "MiB/s"},
		{name: "programs-write-disk", what: "the same until the host has written everything to the disk", unit: "MiB/s"},
		{name: "programs-read-cold", what: "cold sequential read of it", unit: "MiB/s"},
		{name: "overwritten-read-cold", what: "the same after 30,000 random overwrites of 8 KiB", unit: "MiB/s"},
	}}
}

func programs(m *machine) error {
	data, err := rig.Programs(m.ctx, m.o.size)
	if err != nil {
		return err
	}
	syscall.Sync() // so that the next one waits only for this file
	began := time.Now()
	if err := writeDurably(m.path("programs"), data); err != nil {
		return err
	}
	mib := float64(len(data)) / (1 << 20)
	m.rate("programs-write", mib, time.Since(began).Seconds())
	syscall.Sync()
	m.rate("programs-write-disk", mib, time.Since(began).Seconds())

	file := []string{"--filename=programs", fmt.Sprintf("--size=%d", len(data))}
	readCold := func(name string) error {
		if err := m.cold(); err != nil {
			return err
		}
		j, err := m.fio(append(file, "--rw=read", "--bs=1M")...)
		m.value(name, j.Read.Bytes/(1<<20))
		return err
	}
	if err := readCold("programs-read-cold"); err != nil {
		return err
	}
	if _, err := m.fio(append(file, "--rw=randwrite", "--bs=8k", "--number_ios=30000", "--fsync=64", "--refill_buffers=1")...); err != nil {
		return err
	}
	return readCold("overwritten-read-cold")
}

// writeDurably writes a file in blocks of 1 MiB, and syncs it.
func writeDurably(path string, data []byte) (err error) {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	for block := range slices.Chunk(data, 1<<20) {
		if _, err := f.Write(block); err != nil {
			return err
		}
	}
	return f.Sync()
}
