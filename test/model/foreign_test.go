//go:build linux

package model

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
)

// These steps use what other object stores have beyond Amazon's S3.

// limitVersions has MinIO's lifecycle rule keep one old version of each file. A leader applies rules when it begins.
func limitVersions(w *world, s step) error {
	const rule = "<LifecycleConfiguration><Rule><Status>Enabled</Status><NoncurrentVersionExpiration>" +
		"<NewerNoncurrentVersions>1</NewerNoncurrentVersions></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>"
	d, paths := s3Door{w}, sorted(w.versions)
	for _, p := range paths {
		list, err := checkVersions(w, p)
		if err != nil {
			return err
		}
		if old := w.versions[p]; len(list) > 1 && !list[1].marker() {
			w.versions[p] = old[len(old)-1:]
		} else {
			delete(w.versions, p)
		}
	}
	leader, err := w.leader()
	if err != nil {
		return err
	}
	if err := cmp.Or(d.put(versionsDir+"?lifecycle=", []byte(rule)), end(w, leader, "stop"), start(w, leader)); err != nil {
		return err
	}
	for _, p := range paths {
		w.await("old versions of "+p+" have expired", func() error {
			list, err := d.versions(p)
			if len(list) > 2 {
				return fmt.Errorf("there are %d", len(list))
			}
			return err
		})
	}
	return cmp.Or(d.remove(versionsDir+"?lifecycle="), look(w, s.via, paths...))
}

// putForeignObjects stores keys that are no paths, with the most metadata, and removes them again.
func putForeignObjects(w *world, _ step) error {
	const name = "X-Amz-Meta-A"
	d, value := s3Door{w}, strings.Repeat("x", 32<<10-1)
	keys := []string{"k", "k/b", "k/", "/k", "k//b", "k/../b", "./k", strings.Repeat("k", 300)}
	for _, key := range keys {
		if _, _, err := d.do(http.MethodPut, "/one/"+key, http.Header{name: {value}}, []byte(key)); err != nil {
			return err
		}
	}
	list, _, err := d.do(http.MethodGet, "/one", nil, nil)
	for _, key := range keys {
		data, header, getErr := d.do(http.MethodGet, "/one/"+key, nil, nil)
		if err := cmp.Or(err, getErr, d.remove("/one/"+key)); err != nil {
			return err
		}
		if string(data) != key || header.Get(name) != value || !strings.Contains(string(list), "<Key>"+key+"</Key>") {
			return violated("content", "the key %q is not listed, or has %q and %d bytes of metadata", key, data, len(header.Get(name)))
		}
	}
	return nil
}
