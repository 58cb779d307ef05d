//go:build linux

package model

import "cmp"

// putVersions puts s.n versions of a path through S3.
func putVersions(w *world, s step) error {
	for i := range s.n {
		if err := putVersion(w, step{path: s.path, size: s.size, salt: s.salt + (i+1)<<16}); err != nil {
			return err
		}
	}
	_, err := checkVersions(w, s.path)
	return err
}

// deleteOldestVersion deletes a version that every node has just read by its id. No node may find it afterwards.
func deleteOldestVersion(w *world, s step) error {
	list, err := checkVersions(w, s.path)
	if err != nil || len(w.versions[s.path]) == 0 {
		return cmp.Or(err, errSkip)
	}
	d, oldest := s3Door{w}, list[len(list)-1]
	for range w.nodes {
		if _, err := d.read(oldest.target()); err != nil {
			return err
		}
	}
	if err := d.remove(oldest.target()); err != nil {
		return err
	}
	w.versions[s.path] = w.versions[s.path][1:]
	for range w.nodes {
		if _, err := d.read(oldest.target()); !isMissing(err) {
			return violated("versions", "version %s of %s was deleted, and reading it gives %v", oldest.ID, s.path, err)
		}
	}
	_, err = checkVersions(w, s.path)
	return err
}
