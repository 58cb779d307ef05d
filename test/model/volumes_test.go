//go:build linux

package model

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// mainVolume is the default volume. Only it has S3 versions and users in the model.
const mainVolume = "main"

// volume is the model of one volume, with its clients.
type volume struct {
	*state
	volumeName string
	group      uint32 // metadata group that serves it
	doors      map[string]door
}

// prefix returns what comes before a path at a door that serves all volumes: nothing for the default volume, otherwise
// lead and the name.
func (v *volume) prefix(lead string) string {
	if v.volumeName == mainVolume {
		return ""
	}
	return lead + v.volumeName
}

// use makes v the current volume until restore is called.
func (w *world) use(v *volume) (restore func()) {
	before := w.volume
	w.volume = v
	return func() { w.volume = before }
}

// inEachVolume calls fn with each volume as the current one, until it fails.
func (w *world) inEachVolume(fn func() error) error {
	defer w.use(w.volume)()
	for _, name := range sorted(w.volumes) {
		w.volume = w.volumes[name]
		if err := fn(); err != nil {
			return fmt.Errorf("volume %s: %w", name, err)
		}
	}
	return nil
}

func readAllVolumes(w *world) error {
	return w.inEachVolume(func() error { return readAll(w, step{}) })
}

// createVolume creates the volume s.name, in the further group if there is one. It must be empty, even if a deleted
// volume had that name.
func createVolume(w *world, s step) error {
	if w.volumes[s.name] != nil {
		return errSkip
	}
	copies := cmp.Or(s.how, policies(w.kind)[0])
	v := &volume{state: newState(copies), volumeName: s.name, group: w.furtherGroup}
	v.doors = newDoors(w, v)
	if err := post(w.front, "/v1/admin/volumes", api.VolumeCreate{Name: s.name, Group: &v.group, Policy: "copies=" + copies}); err != nil {
		return err
	}
	w.volumes[s.name] = v
	defer w.use(v)()
	return errors.Join(makeTopDirs(w), readAll(w, step{}))
}

// deleteVolume deletes the volume s.name. The others, which often have files with the same content, must be intact.
func deleteVolume(w *world, s step) error {
	if s.name == w.primary || w.volumes[s.name] == nil {
		return errSkip
	}
	if err := errors.Join(dropVolume(w, s.name), collect(w, s)); err != nil {
		return err
	}
	return readBack(w)
}

func dropVolume(w *world, name string) (err error) {
	if m := w.volumes[name].doors["mount1"].(*mount); m.host != nil && m.client == nil { // the server's own mount
		if err := post(m.host, "/v1/admin/umount", api.MountReq{Dir: m.dir()}); err != nil {
			return err
		}
	}
	w.detach(func(m *mount) bool { return m.volume == name })
	delete(w.volumes, name)
	w.await("the server sees that the volume is unmounted", func() error {
		if err = post(w.front, "/v1/admin/volumes/delete", api.VolumeDelete{Name: name, Confirm: name}); errors.Is(err, fsapi.Busy) {
			return err
		}
		return nil
	})
	return err
}

// dropDamagedVolumes deletes the further volumes that have lost files. The others must read back later.
func dropDamagedVolumes(w *world) error {
	lost, err := get[api.LostFiles](w, "/v1/admin/lost", api.LostReq{Limit: 1000})
	for _, f := range lost.Files {
		if f.Volume != w.primary && w.volumes[f.Volume] != nil {
			err = errors.Join(err, dropVolume(w, f.Volume))
		}
	}
	return err
}

// inPrimary returns the part of a list that concerns the primary volume.
func (w *world) inPrimary(list api.LostFiles) api.LostFiles {
	list.Files = slices.DeleteFunc(list.Files, func(f api.LostFile) bool { return f.Volume != w.primary })
	return list
}

// addGroup gives the cluster a second metadata group.
func addGroup(w *world, _ step) error {
	if w.furtherGroup != 0 {
		return errSkip
	}
	group, err := client.Call[api.ClusterGroup](context.Background(), w.front.api, http.MethodPost, "/v1/cluster/groups", api.Empty{})
	if err != nil {
		return err
	}
	w.furtherGroup = group.GroupID
	awaitVoters(w)
	return nil
}

// groupsReady returns an error until the cluster has just the model's groups, and they need no more work.
func groupsReady(w *world) error {
	list, err := get[api.ClusterGroups](w, "/v1/cluster/groups", api.Empty{})
	leader, leaderErr := w.leaderName()
	for _, g := range list.Groups {
		// The cluster separates two leaders on one node by a transfer, which would cut a request off.
		if g.GroupID != w.furtherGroup || g.State != "online" || g.Note != "" || g.Leader == leader {
			return fmt.Errorf("group %+v", g)
		}
	}
	return errors.Join(err, leaderErr)
}

// removeGroup moves all volumes to the first group, and removes the further one.
func removeGroup(w *world, _ step) error {
	if w.furtherGroup == 0 {
		return errSkip
	}
	err := w.inEachVolume(func() error {
		if w.group == 0 {
			return nil
		}
		return moveVolume(w, step{door: "rest"})
	})
	if err != nil {
		return err
	}
	if err := post(w.front, "/v1/cluster/groups/remove", api.ClusterGroupRemove{GroupID: w.furtherGroup}); err != nil {
		return err
	}
	w.furtherGroup = 0
	awaitVoters(w)
	return readBack(w)
}

// moveVolume moves the current volume to the other metadata group, while s.door keeps writing files. A write may fail
// at the switch, but none that was acknowledged may be lost. Files, snapshots and inode numbers must stay, also for
// the client s.via, which stays connected. Later steps rely on the trash, policies and quota.
func moveVolume(w *world, s step) error {
	if w.furtherGroup == 0 || w.volumeName == w.primary {
		return errSkip
	}
	before, err := inodeNumbers(w)
	if err := errors.Join(err, syncAll(w), readAll(w, step{door: s.via})); err != nil {
		return err
	}
	acknowledged, attempts := map[string][]byte{}, 0
	write := func() error {
		attempts++
		name, data := fmt.Sprint(inboxDir, "/", attempts), content(attempts, 5000)
		err := store(w, s.door, name, data)
		if err == nil {
			acknowledged[name] = data
		}
		return err
	}
	w.group = w.furtherGroup - w.group
	if err := errors.Join(write(), post(w.front, "/v1/admin/volumes/move", api.VolumeMove{Name: w.volumeName, Group: w.group})); err != nil {
		return err
	}
	w.await("the volume has moved, and takes writes", func() error {
		v, err := get[api.Volume](w, "/v1/admin/volumes/show", api.Named{Name: w.volumeName})
		if err == nil && (v.Moving != nil || v.Group != w.group) {
			err = fmt.Errorf("it is in group %d: %+v", v.Group, v.Moving)
		}
		return errors.Join(err, write())
	})
	for name, data := range acknowledged {
		if err := compare(restDoor{w}, "rest", name, &file{data: data}); err != nil {
			return violated("acknowledged", "a write during the move was acknowledged, but %v", err)
		}
	}
	if after, err := inodeNumbers(w); err != nil || !slices.Equal(after, before) {
		return violated("inode", "the files %v had the inodes %v, and now have %v (%v)", sorted(w.files), before, after, err)
	}
	return errors.Join(readAll(w, step{}), readAll(w, step{door: s.via}), removeTree(w, inboxDir))
}

// inodeNumbers returns those of all files, in the order of their paths.
func inodeNumbers(w *world) (inos []uint64, err error) {
	for _, p := range sorted(w.files) {
		meta, statErr := w.stat(p)
		inos, err = append(inos, meta.Ino), errors.Join(err, statErr)
	}
	return inos, err
}
