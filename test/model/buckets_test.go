//go:build linux

package model

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/s3sign"
)

// createBucket makes the bucket s.name through S3, in a cluster with a further group. It must be a volume with the default
// volume's copies. A listener must hear of its first object, and no leader is the limit of so few requests.
func createBucket(w *world, s step) error {
	if w.furtherGroup == 0 || w.volumes[s.name] != nil {
		return errSkip
	}
	// An owner's quota cannot extend to another volume, so the bucket would be a directory.
	quota, err := get[api.OwnerQuota](w, "/v1/admin/quota/owner", api.OwnerQuotaReq{User: strconv.Itoa(quotaUID)})
	if err != nil || quota.Bytes != 0 {
		return cmp.Or(err, errSkip)
	}
	v := &volume{state: newState(w.volumes[mainVolume].policies["/"]), volumeName: s.name}
	v.doors = newDoors(w, v)
	defer w.use(v)()
	if _, _, err := (s3Door{w}).do(http.MethodPut, "", nil, nil); err != nil {
		return err
	}
	made, err := get[api.Volume](w, "/v1/admin/volumes/show", api.Named{Name: s.name})
	if err != nil || !strings.Contains(made.Policy, "copies="+v.policies["/"]) {
		return violated("bucket", "the new bucket is %+v: %v", made, err)
	}
	v.group, w.volumes[s.name] = made.Group, v
	if err := hearsOfPut(w, "/event"); err != nil {
		return err
	}
	status, err := get[api.Status](w, "/v1/status", api.Empty{})
	if text := fmt.Sprint(status.Problems); strings.Contains(text, "is the limit") {
		return violated("status", "a nearly idle cluster reports %s", text)
	}
	return errors.Join(err, makeTopDirs(w), readAll(w, step{}))
}

// hearsOfPut writes and deletes an object of the current volume, of which a listener at another node must hear.
func hearsOfPut(w *world, key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://127.0.0.1:7421"+w.prefix("/")+"?events=s3:ObjectCreated:*", nil)
	if err != nil {
		return err
	}
	signer, m := s3sign.Signer{ID: w.secrets.keyID, Secret: w.secrets.secretKey}, w.nextNode()
	if err := signer.S3(req); err != nil {
		return err
	}
	resp, err := (&http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return m.dial(ctx, "7421") }}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, _, err := (s3Door{w}).do(http.MethodPut, key, nil, []byte("x")); err != nil {
		return err
	}
	if line, err := bufio.NewReader(resp.Body).ReadString('\n'); !strings.Contains(line, `"key":"`+key[1:]+`"`) {
		return violated("event", "a listener hears %q: %v", line, err)
	}
	_, _, err = s3Door{w}.do(http.MethodDelete, key, nil, nil)
	return err
}
