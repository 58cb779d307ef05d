//go:build linux

package model

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"syscall"
)

const enabledVersioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"

func enableVersioning(w *world, _ step) error {
	if w.versioning {
		return errSkip
	}
	w.versioning = true
	return s3Door{w}.put(versionsDir+"?versioning=", []byte(enabledVersioning))
}

// putVersion is a put in versionsDir, through S3 unless the step names a door.
func putVersion(w *world, s step) error {
	s.door = cmp.Or(s.door, "s3")
	return put(w, s)
}

// checkVersions compares the versions of a path with the model, and returns them. The model
// knows no version ids: they must be unique, and each must name the right content.
func checkVersions(w *world, p string) ([]version, error) { return matchVersions(w, p, false) }

// matchVersions is checkVersions. With more, the store may have versions that the model does not know.
// The model then takes the store's, so that none is optional any more.
func matchVersions(w *world, p string, more bool) ([]version, error) {
	if !w.versioning {
		return nil, nil
	}
	list, err := s3Door{w}.versions(p)
	if err != nil {
		return nil, err
	}
	wrong := func(problem string) error { return violated("versions", "%s: %s: %+v", p, problem, list) }
	current := len(list) > 0 && !list[0].marker()
	if current != (w.files[p] != nil) {
		return nil, wrong(fmt.Sprintf("the file exists: %v, but the newest version says otherwise", !current))
	}
	var stored []noncurrent
	for i, v := range list {
		if v.IsLatest != (i == 0) {
			return nil, wrong("the first version, and no other, must be the latest")
		}
		if slices.ContainsFunc(list[:i], func(newer version) bool { return newer.ID == v.ID }) {
			return nil, wrong("two versions are called " + v.ID)
		}
		if v.marker() {
			continue
		}
		data, err := s3Door{w}.read(v.target())
		if err != nil {
			return nil, err
		}
		if i > 0 {
			stored = slices.Insert(stored, 0, noncurrent{data: data})
		} else if !bytes.Equal(data, w.files[p].data) {
			return nil, wrong("the latest version has " + difference(data, w.files[p].data))
		}
	}
	if !explains(w.versions[p], stored, more) {
		return nil, wrong(fmt.Sprintf("the noncurrent versions, the oldest first, are %v, want %v", stored, w.versions[p]))
	}
	w.versions[p] = stored
	return list, nil
}

func (v noncurrent) String() string {
	text := fmt.Sprintf("%d:%.2x", len(v.data), v.data)
	if v.optional {
		text += "?"
	}
	return text
}

// explains reports whether stored is want without some optional versions, and if more is set, with others between.
func explains(want, stored []noncurrent, more bool) bool {
	if len(want) == 0 {
		return more || len(stored) == 0
	}
	return len(stored) > 0 && bytes.Equal(want[0].data, stored[0].data) && explains(want[1:], stored[1:], more) ||
		want[0].optional && explains(want[1:], stored, more) ||
		more && len(stored) > 0 && explains(want, stored[1:], more)
}

// keepHistory is the model of a restore from before to the present tree: it replaces files as a request
// does, and takes no version away. Versions that only the snapshot had may come back.
func keepHistory(w *world, before tree) error {
	for _, p := range before.under(versionsDir) {
		before.supersede("rest", p, w.files[p] != nil && bytes.Equal(w.files[p].data, before.files[p].data))
	}
	paths := slices.Concat(sorted(w.versions), sorted(before.versions))
	w.versions, w.versioning = before.versions, w.versioning || before.versioning
	for _, p := range paths {
		if _, err := matchVersions(w, p, true); err != nil {
			return err
		}
	}
	return nil
}

// pruneVersions deletes all versions but the latest.
func pruneVersions(w *world, s step) error {
	list, err := checkVersions(w, s.path)
	if err != nil || len(w.versions[s.path]) == 0 {
		return cmp.Or(err, errSkip)
	}
	for _, v := range slices.Backward(list[1:]) {
		if err := (s3Door{w}).remove(v.target()); err != nil {
			return err
		}
	}
	delete(w.versions, s.path)
	return look(w, s.via, s.path)
}

// deleteNoncurrent deletes the old versions of all paths without reading them.
func deleteNoncurrent(w *world) error {
	for _, p := range sorted(w.versions) {
		list, err := s3Door{w}.versions(p)
		for _, v := range slices.Backward(list) {
			if !v.IsLatest {
				err = errors.Join(err, s3Door{w}.remove(v.target()))
			}
		}
		if err != nil {
			return err
		}
	}
	clear(w.versions)
	return nil
}

// undoVersion deletes versions from the latest on, until an older content is the file again.
func undoVersion(w *world, s step) error {
	list, err := checkVersions(w, s.path)
	older := w.versions[s.path]
	if err != nil || len(older) == 0 {
		return cmp.Or(err, errSkip)
	}
	if err := look(w, s.via, s.path); err != nil {
		return err
	}
	for i := 0; i == 0 || list[i].marker(); i++ {
		if err := (s3Door{w}).remove(list[i].target()); err != nil {
			return err
		}
	}
	w.put(s.path, &file{data: older[len(older)-1].data})
	w.versions[s.path] = older[:len(older)-1]
	return look(w, s.via, s.path)
}

// refuseLifecycleDate sends a rule that would expire everything, with a date that S3 does not allow.
func refuseLifecycleDate(w *world, _ step) error {
	const rule = "<LifecycleConfiguration><Rule><ID>all</ID><Filter></Filter><Status>Enabled</Status>" +
		"<Expiration><Date>1970-08-23T22:55:01Z</Date></Expiration></Rule></LifecycleConfiguration>"
	if _, _, err := (s3Door{w}).do(http.MethodPut, versionsDir+"?lifecycle=", nil, []byte(rule)); !errors.Is(err, syscall.EINVAL) {
		return violated("lifecycle", "a date that is not midnight must be refused with 400: %v", err)
	}
	return nil
}
