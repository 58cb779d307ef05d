package main

import (
	"errors"
	"fmt"
	"os"
	"time"
)

var errNoOther = errors.New("-groups versions and -other BIN go together")

// versionGroups compare two builds of Strake, to find regressions. Each build runs both its server and its mount.
func versionGroups() []group {
	return []group{
		versionGroup("own", "the server's own mount", func(o *options) *subject { return &subject{command: o.serve} }),
		versionGroup("remote", "a mount over the network", func(*options) *subject { return &subject{setup: oneMount} }),
		nbdFlushGroup(),
	}
}

func versionGroup(name, where string, newSubject func(*options) *subject) group {
	const bar = 0.9
	return group{
		name: name,
		run:  func(m *machine) error { return m.createAndWrite(name) },
		pair: versionPair(newSubject),
		measures: []measure{
			{name: name + "-create", what: "files of 4 KiB in a new directory, on " + where, unit: "files/s", min: bar},
			{name: name + "-create-old", what: "the same in the top directory, of which no mount has a lease", unit: "files/s", min: bar},
			{name: name + "-write", what: "sequential write with a final fsync", unit: "MiB/s", min: bar},
		},
	}
}

// versionPair returns the subjects of this build and of the other.
func versionPair(newSubject func(*options) *subject) func(*options) [2]*subject {
	return func(o *options) [2]*subject {
		withOther := *o
		withOther.strake = o.other
		own, other := newSubject(o), newSubject(&withOther)
		own.name, other.name = ownName, referenceName
		other.prepare = func(m *machine) error {
			m.o = &withOther
			return nil
		}
		return [2]*subject{own, other}
	}
}

func (m *machine) createAndWrite(group string) error {
	if err := os.Mkdir(m.path("new"), 0o700); err != nil {
		return err
	}
	if err := m.createSmall(group+"-create", m.path("new")); err != nil {
		return err
	}
	if err := m.createSmall(group+"-create-old", m.mnt()); err != nil {
		return err
	}
	rate, err := m.write()
	m.value(group+"-write", rate)
	return err
}

// createSmall measures how many files of 4 KiB one program writes and closes in a second. The time includes a final fsync of
// the directory, since a mount may have yet to send them.
func (m *machine) createSmall(measure, path string) error {
	data, files := noise(4096), 0
	begin := time.Now()
	for ; time.Since(begin) < span; files++ {
		stamp(data, files)
		if err := os.WriteFile(fmt.Sprintf("%s/%d", path, files), data, 0o600); err != nil {
			return err
		}
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := dir.Sync(); err != nil {
		return err
	}
	m.rate(measure, float64(files), time.Since(begin).Seconds())
	return nil
}
