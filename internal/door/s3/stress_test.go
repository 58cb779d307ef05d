package s3

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"github.com/strakefs/strake/test/harness"
)

// Keys that share directories, and that are directories of others, do not come into each other's
// way: each client finds its own key as it left it.
func TestNeighbours(t *testing.T) {
	harness.Slow(t)
	for _, versions := range []bool{false, true} {
		t.Run(fmt.Sprint("versions=", versions), func(t *testing.T) {
			r := newRig(t)
			if versions {
				r = newVolumeRig(t).rig
			}
			var all sync.WaitGroup
			for i, key := range []string{"a", "a/b", "a/b/c", "a/b/c/d", "a/", "a/b/", "a//b", "a/" + strings.Repeat("l", 300) + "/x"} {
				all.Go(func() {
					if err := r.live(key, rand.New(rand.NewPCG(uint64(i), 1))); err != nil {
						t.Errorf("%.20q: %v", key, err)
					}
				})
			}
			r.put("steady", "x")
			all.Go(func() {
				for i := range 100 {
					r.put("steady", strings.Repeat("x", 1+i%2*maxSmallPutBytes))
				}
			})
			done, listed := make(chan struct{}), make(chan error, 1)
			go func() { listed <- r.list(done) }()
			all.Wait()
			close(done)
			if err := <-listed; err != nil {
				t.Error("list:", err)
			}
		})
	}
}

// list lists the keys and versions again and again. One is always there.
func (r *rig) list(done <-chan struct{}) error {
	for {
		select {
		case <-done:
			return nil
		default:
		}
		out, err := r.ListObjectsV2(r.t.Context(), &s3.ListObjectsV2Input{Bucket: box()})
		if err == nil && !slices.ContainsFunc(out.Contents, func(o types.Object) bool { return *o.Key == "steady" }) {
			err = fmt.Errorf("a list of %d keys has not the one that is always there", len(out.Contents))
		}
		_, herr := r.HeadObject(r.t.Context(), &s3.HeadObjectInput{Bucket: box(), Key: aws.String("steady")})
		_, verr := r.ListObjectVersions(r.t.Context(), &s3.ListObjectVersionsInput{Bucket: box(), Prefix: aws.String("a/b")})
		if err := errors.Join(err, herr, verr); err != nil {
			return err
		}
	}
}

// live writes, deletes and reads a key that nobody else touches.
func (r *rig) live(key string, rnd *rand.Rand) error {
	ctx, there, want := r.t.Context(), false, []byte(nil)
	for step := range 150 {
		var err error
		switch n := rnd.IntN(20); {
		case n < 9:
			if want = fmt.Append(nil, key, step); strings.HasSuffix(key, "/") {
				want = nil // a folder
			} else if n == 0 {
				want = bytes.Repeat(want, maxSmallPutBytes/len(want)+1)
			}
			there = true
			_, err = r.PutObject(ctx, &s3.PutObjectInput{Bucket: box(), Key: &key, Body: bytes.NewReader(want)})
		case n < 16:
			there = false
			_, err = r.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: box(), Key: &key})
		}
		if err != nil {
			return fmt.Errorf("step %d: %w", step, err)
		}
		out, err := r.GetObject(ctx, &s3.GetObjectInput{Bucket: box(), Key: aws.String(key)})
		var e smithy.APIError
		if !there && errors.As(err, &e) && e.ErrorCode() == "NoSuchKey" {
			continue
		}
		if err != nil {
			return fmt.Errorf("read after step %d, there is %v: %w", step, there, err)
		}
		got, err := io.ReadAll(out.Body)
		if err != nil || !there || !bytes.Equal(got, want) {
			return fmt.Errorf("after step %d it has %d bytes, want %d, %v: %w", step, len(got), len(want), there, err)
		}
	}
	return nil
}
