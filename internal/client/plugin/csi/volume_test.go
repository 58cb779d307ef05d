package csi

import (
	"errors"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/test/harness"
)

// The server leaves an interrupted clone as .NAME.part. Both deletion and the sweep must free it.
func TestPartialClone(t *testing.T) {
	ctx, data := t.Context(), t.TempDir()
	harness.Serve(t, exec.Command(harness.Program(t), "serve", "--data", data, "--listen", "off"))
	s := &volumes{server{client.Dial("", "", data)}, "v"}
	c := &controller{volumes: s, runner: newRunner(ctx)}
	leaves := func(err error, want ...string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		got, _, err := s.listNames(ctx, "v", newDir, "", pageSize)
		slices.Sort(got)
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("%s has %q, %v; want %q", newDir, got, err, want)
		}
	}
	leaves(s.ensureLayout(ctx, "v"))
	leaves(s.c.Batch(ctx, "v",
		api.BatchOp{Op: "mkdir", Path: newDir + "/.a.part/dir", Parents: true},
		api.BatchOp{Op: "put", Path: newDir + "/.b.part", Data: []byte("disk")},
	), ".a.part", ".b.part")
	leaves(s.delete(ctx, id{"v", "a"}), ".b.part")
	leaves(c.sweep(ctx, time.Now().Add(-time.Hour)), ".b.part")
	leaves(c.sweep(ctx, time.Now().Add(time.Hour)))
}

// A deleted claim can be restored for as long as its class says, which needs the record beside the content.
func TestRecordStaysInTrashWithContent(t *testing.T) {
	ctx, data := t.Context(), t.TempDir()
	harness.Serve(t, exec.Command(harness.Program(t), "serve", "--data", data, "--listen", "off"))
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		policy string
		disk   bool
		kept   time.Duration
	}{
		"files":   {policy: "compression=s2 trash=7d", kept: 7 * day},
		"disk":    {policy: "trash=7d", disk: true, kept: 7 * day},
		"default": {kept: day},
		"off":     {policy: "trash=off"},
	} {
		s := &volumes{server{client.Dial("", "", data)}, name}
		v := volume{id: id{name, "pvc"}, size: 1 << 20, volumeRecord: volumeRecord{Disk: c.disk, Parameters: parameters{Policy: c.policy}}}
		if err := errors.Join(s.provision(ctx, &v, nil), s.delete(ctx, v.id), s.delete(ctx, v.id)); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		trash, err := client.Invoke(ctx, s.c, apiv1.ListTrash, api.TrashList{Volume: name})
		hasRecord := slices.ContainsFunc(trash.Entries, func(e api.TrashEntry) bool { return e.Path == v.id.recordPath() })
		if err != nil || hasRecord != (c.kept > 0) {
			t.Errorf("%s: the trash has %+v, %v", name, trash.Entries, err)
		}
		for _, e := range trash.Entries {
			if got := e.Expires.Sub(e.Deleted); got != c.kept {
				t.Errorf("%s: %s is kept for %v, want %v", name, e.Path, got, c.kept)
			}
		}
	}
}

func TestClaimFromTheTrashKeepsItsClass(t *testing.T) {
	ctx, data := t.Context(), t.TempDir()
	harness.Serve(t, exec.Command(harness.Program(t), "serve", "--data", data, "--listen", "off"))
	s := &volumes{server{client.Dial("", "", data)}, "v"}
	v := volume{id: id{"v", "pvc"}, size: 1 << 20, volumeRecord: volumeRecord{Parameters: parameters{Policy: "trash=7d"}}}
	if err := errors.Join(s.provision(ctx, &v, nil), s.delete(ctx, v.id)); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(harness.Program(t), "--data", data, "trash", "restore", "--volume", "v", v.id.volumeDir()).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	shown, errPolicy := client.Invoke(ctx, s.c, apiv1.ShowPolicy, api.PathReq{Volume: "v", Path: v.id.filesPath()})
	size, err := s.sizeOf(ctx, "v", v.id.filesPath(), false)
	if err = errors.Join(err, errPolicy); err != nil || size != v.size || shown.Explicit != v.Parameters.Policy {
		t.Errorf("it has the size %d and the policy %q, %v", size, shown.Explicit, err)
	}
}

func TestCloneGetsItsOwnClass(t *testing.T) {
	ctx, data := t.Context(), t.TempDir()
	harness.Serve(t, exec.Command(harness.Program(t), "serve", "--data", data, "--listen", "off"))
	s := &volumes{server{client.Dial("", "", data)}, "v"}
	for kind, disk := range map[string]bool{"files": false, "disk": true} {
		source := volume{id: id{"v", kind}, size: 1 << 20, volumeRecord: volumeRecord{Disk: disk, Parameters: parameters{Policy: "ack=async trash=off"}}}
		from := &contentSource{path: source.id.dataPath(disk), disk: disk, size: source.size}
		err := s.provision(ctx, &source, nil)
		if err == nil && !disk {
			_, err = client.Invoke(ctx, s.c, apiv1.SetQuota, api.QuotaSet{Volume: "v", Path: from.path, Bytes: source.size, Inodes: 5})
		}
		if err != nil {
			t.Fatal(err)
		}
		for name, policy := range map[string]string{"-plain": "", "-kept": "trash=7d"} {
			v := volume{id: id{"v", kind + name}, size: 2 << 20, volumeRecord: volumeRecord{Disk: disk, Parameters: parameters{Policy: policy}}}
			if err := s.provision(ctx, &v, from); err != nil {
				t.Fatal(err)
			}
			shown, err := client.Invoke(ctx, s.c, apiv1.ShowPolicy, api.PathReq{Volume: "v", Path: v.id.dataPath(disk)})
			if err != nil || shown.Explicit != policy {
				t.Errorf("%s has the policy %q, %v; want %q", v.id, shown.Explicit, err, policy)
			}
			if q, err := s.c.Quota(ctx, "v", v.id.dataPath(disk)); !disk && (err != nil || q.Bytes != v.size || q.Inodes != 0) {
				t.Errorf("%s has the quota %+v, %v", v.id, q, err)
			}
		}
	}
}
