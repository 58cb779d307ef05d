package main

import (
	"errors"
	"fmt"
	"os"
)

// nbdGroup compares a disk of Strake with a raw file that qemu-nbd serves. Both flush to the same disk.
func nbdGroup() group {
	return group{name: "nbd", measures: []measure{
		{name: "nbd-write", what: "NBD against qemu-nbd: sequential write of 1 MiB blocks, 8 at a time, with a final flush", unit: "MiB/s", min: 0.8},
		{name: "nbd-read", what: "sequential read of them", unit: "MiB/s", min: 0.9},
		{name: "nbd-rand-read", what: "4 KiB random reads, 16 at a time", unit: "/s", min: 0.6},
		{name: "nbd-rand-write", what: "4 KiB random overwrites, 16 at a time, flush every 64", unit: "/s", min: 0.5},
	}, pair: func(o *options) [2]*subject {
		return [2]*subject{{name: ownName, command: o.serve, work: strakeNBD}, {name: referenceName, prepare: plainDir, work: qemuNBD}}
	}}
}

func strakeNBD(m *machine) error {
	if _, err := m.strake("device", "create", "disk", fmt.Sprintf("%dMiB", m.o.size>>20)); err != nil {
		return err
	}
	return measureNBD(m, m.dir+"/data/run/nbd.sock")
}

func qemuNBD(m *machine) error {
	image, socket := m.path("image"), m.dir+"/nbd.sock"
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, m.o.size)); err != nil {
		return err
	}
	if err := background(m, "unix", socket, "qemu-nbd", "--format=raw", "--persistent", "--cache=none", "--export-name=disk", "--socket="+socket, image); err != nil {
		return err
	}
	return measureNBD(m, socket)
}

// measureNBD measures the export "disk" of a server.
func measureNBD(m *machine, socket string) error {
	for _, row := range []struct {
		name string
		args []string
	}{
		{"nbd-write", []string{"--rw=write", "--bs=1M", "--iodepth=8", "--end_fsync=1"}},
		{"nbd-read", []string{"--rw=read", "--bs=1M", "--iodepth=8"}},
		{"nbd-rand-read", []string{"--rw=randread", "--bs=4k", "--iodepth=16", "--time_based=1", "--runtime=3"}},
		{"nbd-rand-write", []string{"--rw=randwrite", "--bs=4k", "--iodepth=16", "--time_based=1", "--runtime=3", "--fsync=64"}},
	} {
		if err := dropCaches(); err != nil {
			return err
		}
		j, err := runFio(m, append(row.args, "--ioengine=nbd", "--uri=nbd+unix:///disk?socket="+socket,
			fmt.Sprintf("--size=%d", m.o.size), "--refill_buffers=1")...)
		if err != nil {
			return err
		}
		m.value(row.name, j.Read.IOPS+j.Write.IOPS) // of blocks of 1 MiB, that is MiB/s
	}
	return nil
}

// nbdFlushGroup compares two builds under a guest that flushes all the time.
func nbdFlushGroup() group {
	return group{
		name: "flush", run: measureNBDFlushes,
		pair: versionPair(func(o *options) *subject { return &subject{command: o.serve} }),
		measures: []measure{
			{name: "nbd-flush-1", what: "NBD: 4 KiB writes, one at a time, with a flush after each", unit: "/s", min: 0.9},
			{name: "nbd-flush-2", what: "with a flush after every second", unit: "/s", min: 0.9},
		},
	}
}

func measureNBDFlushes(m *machine) error {
	if _, err := m.strake("device", "create", "disk", "128MiB"); err != nil {
		return err
	}
	for _, writes := range []string{"1", "2"} {
		j, err := runFio(m, "--ioengine=nbd", "--uri=nbd+unix:///disk?socket="+m.dir+"/data/run/nbd.sock", "--size=128M", "--refill_buffers=1",
			"--rw=randwrite", "--bs=4k", "--iodepth=1", "--time_based=1", "--runtime=3", "--fsync="+writes, "--randseed="+writes)
		if err != nil {
			return err
		}
		m.value("nbd-flush-"+writes, j.Write.IOPS)
	}
	return nil
}
