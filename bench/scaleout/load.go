package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/bench/rig"
	"github.com/strakefs/strake/test/netfs"
)

const (
	nfsPort = "2049"
	nbdPort = "10809"

	clientsPerNode = 4
	objectBytes    = 1 << 20
	fileBytes      = 4 << 20 // by NFS
)

// content is that of the i-th object. It cannot be compressed, and no part of it comes twice.
func content(i int64, size int) []byte {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], uint64(i))
	b := make([]byte, size)
	_, _ = rand.NewChaCha8(seed).Read(b) // it never fails
	return b
}

// objectStore keeps numbered objects, through any node. Safe for concurrent use.
type objectStore interface {
	put(via *rig.Machine, i int64, data []byte) error
	get(via *rig.Machine, i int64) ([]byte, error)
}

// spread runs clients at every node, each until op has no more to do, and returns how long they took.
func (n *network) spread(op func(via *rig.Machine) (more bool, err error)) (time.Duration, error) {
	all, ctx := errgroup.WithContext(n.ctx)
	begin := time.Now()
	for c := range clientsPerNode * len(n.nodes) {
		all.Go(func() (err error) {
			for more := true; more && err == nil && ctx.Err() == nil; {
				more, err = op(n.nodes[c%len(n.nodes)])
			}
			return err
		})
	}
	err := all.Wait()
	return time.Since(begin), err
}

// writeAndRead limits the links, and measures both in MiB/s. Objects are read in random order and none twice,
// so that no cache of a reader helps, and each is compared with what was written.
func writeAndRead(n *network, name string, s objectStore, size int) (figures, error) {
	if err := n.limit(); err != nil {
		return nil, err
	}
	var written, read atomic.Int64
	end := time.Now().Add(n.o.span)
	writing, err := n.spread(func(via *rig.Machine) (bool, error) {
		i := written.Add(1) - 1
		err := s.put(via, i, content(i, size))
		return time.Now().Before(end), err
	})
	if err != nil {
		return nil, err
	}
	order := rand.Perm(int(written.Load()))
	reading, err := n.spread(func(via *rig.Machine) (bool, error) {
		next := read.Add(1) - 1
		if next >= int64(len(order)) {
			return false, nil
		}
		i := int64(order[next])
		data, err := s.get(via, i)
		if err == nil && !bytes.Equal(data, content(i, size)) {
			err = fmt.Errorf("object %d has other bytes at %s", i, via.Name)
		}
		return true, err
	})
	mib := float64(len(order)) * float64(size) / (1 << 20)
	return figures{name + " write": mib / writing.Seconds(), name + " read": mib / reading.Seconds()}, err
}

// bucket is an objectStore by S3.
type bucket struct {
	ctx context.Context
	s3  *rig.Bucket
}

// openBucket starts a system, and makes a bucket that every node knows.
func openBucket(n *network, start func(*network) (rig.Key, error)) (*bucket, error) {
	key, err := start(n)
	if err != nil {
		return nil, err
	}
	b, err := rig.OpenBucket(n.ctx, key, n.nodes...)
	return &bucket{n.ctx, b}, err
}

func objectKey(i int64) string { return fmt.Sprintf("/%d/%d", i%16, i) }

func (b *bucket) put(via *rig.Machine, i int64, data []byte) error {
	_, err := b.s3.Do(b.ctx, via, rig.Request{Method: http.MethodPut, Path: objectKey(i), Body: data}, io.Discard)
	return err
}

func (b *bucket) get(via *rig.Machine, i int64) ([]byte, error) {
	var data bytes.Buffer
	_, err := b.s3.Do(b.ctx, via, rig.Request{Method: http.MethodGet, Path: objectKey(i)}, &data)
	return data.Bytes(), err
}

func measureS3(n *network, start func(*network) (rig.Key, error)) (figures, error) {
	b, err := openBucket(n, start)
	if err != nil {
		return nil, err
	}
	return writeAndRead(n, "S3", b, n.o.objectBytes)
}

// export is an objectStore by NFS: unstable writes and a COMMIT.
type export struct{}

func (export) at(via *rig.Machine) netfs.NFS {
	return netfs.NFS{Export: netfs.Export{Root: "/", Dial: func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", via.Address+":"+nfsPort)
	}}}
}

func (e export) put(via *rig.Machine, i int64, data []byte) error {
	return e.at(via).Create("/"+strconv.FormatInt(i, 10), data, true)
}

func (e export) get(via *rig.Machine, i int64) ([]byte, error) {
	return e.at(via).Read("/" + strconv.FormatInt(i, 10))
}

func measureNFS(n *network) (figures, error) {
	if err := startStrake(n); err != nil {
		return nil, err
	}
	return writeAndRead(n, "NFS", export{}, fileBytes)
}

// disk is that of one NBD client.
type disk struct {
	name           string
	writer, reader *rig.Machine
}

// disks has one for each client. Those that a node writes are read through the other nodes in turn. A small disk is in
// about two segments: if one node read all that another wrote, chance would decide whether it has every byte or none.
func (n *network) disks() (list []disk) {
	count := len(n.nodes)
	for i, m := range n.nodes {
		for c := range clientsPerNode {
			list = append(list, disk{m.Name + "-" + strconv.Itoa(c), m, n.nodes[(i+1+c%(count-1))%count]})
		}
	}
	return list
}

// measureNBD has fio write each disk through one node, and read it through another.
func measureNBD(n *network) (figures, error) {
	if err := startStrake(n); err != nil {
		return nil, err
	}
	mib := int(n.o.linkRate()/2*n.o.span.Seconds()/clientsPerNode) + 1
	disks := n.disks()
	for _, d := range disks {
		if _, err := n.strake(n.nodes[0], "device", "create", d.name, strconv.Itoa(mib)+"MiB"); err != nil {
			return nil, err
		}
	}
	if err := n.limit(); err != nil {
		return nil, err
	}
	got := figures{}
	for _, rw := range []string{"write", "read"} {
		args := []string{"--output-format=json", "--output=" + n.dir + "/fio.json", "--ioengine=nbd", "--rw=" + rw, "--bs=1M", "--refill_buffers", "--randrepeat=0", "--end_fsync=1"}
		for _, d := range disks {
			via := d.writer
			if rw == "read" {
				via = d.reader
			}
			args = append(args, "--name="+d.name, "--uri=nbd://"+via.Address+":"+nbdPort+"/"+d.name)
		}
		seconds, err := n.busiest(func() (err error) {
			got["NBD "+rw], err = fio(n, args)
			return err
		})
		if err != nil {
			return nil, err
		}
		got["NBD "+rw+byLinks] = float64(mib*len(disks)) / seconds
	}
	return got, nil
}

// fio is the MiB/s of all jobs together, until the last has ended.
func fio(n *network, args []string) (float64, error) {
	if _, err := rig.Output(exec.CommandContext(n.ctx, "fio", args...)); err != nil {
		return 0, err
	}
	text, err := os.ReadFile(n.dir + "/fio.json")
	if err != nil {
		return 0, err
	}
	type direction struct {
		Bytes  float64 `json:"io_bytes"`
		Millis float64 `json:"runtime"`
	}
	var report struct {
		Jobs []struct{ Read, Write direction }
	}
	if err := json.Unmarshal(text[max(bytes.IndexByte(text, '{'), 0):], &report); err != nil { // notes may precede it
		return 0, err
	}
	var all direction
	for _, j := range report.Jobs {
		all = direction{all.Bytes + j.Read.Bytes + j.Write.Bytes, max(all.Millis, j.Read.Millis, j.Write.Millis)}
	}
	return all.Bytes / (1 << 20) / (all.Millis / 1000), nil
}
