package rig

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// Bucket is a client of one bucket. It does far less for a request than a library does, since it shares the
// processors with the server. Safe for concurrent use.
type Bucket struct {
	name    string
	key     Key
	web     *http.Client
	signing atomic.Pointer[signingKey]
}

type signingKey struct {
	day string
	key []byte
}

// Request is about the bucket or one of its objects.
type Request struct {
	Method string
	Path   string // "" or "/KEY", without characters that need escaping
	Query  string // in canonical form: escaped and sorted
	Body   []byte // it is not signed
}

// OpenBucket makes the bucket, and waits until it takes objects through every machine.
func OpenBucket(ctx context.Context, key Key, machines ...*Machine) (*Bucket, error) {
	return OpenNamedBucket(ctx, "load", key, machines...)
}

// OpenNamedBucket is OpenBucket for one of several.
func OpenNamedBucket(ctx context.Context, name string, key Key, machines ...*Machine) (*Bucket, error) {
	b := &Bucket{name: name, key: key, web: &http.Client{Timeout: 2 * time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}}}
	put := func(via *Machine, r Request) error {
		r.Method = http.MethodPut
		return Until(ctx, func() error { _, err := b.Do(ctx, via, r, io.Discard); return err })
	}
	err := put(machines[0], Request{})
	for _, m := range machines {
		if err == nil {
			err = put(m, Request{Path: "/ready", Body: make([]byte, 4096)})
		}
	}
	return b, err
}

// Close ends the idle connections.
func (b *Bucket) Close() { b.web.CloseIdleConnections() }

// Do sends a request, and copies the body of the answer, whose length it returns. Any status but 2xx is an error.
func (b *Bucket) Do(ctx context.Context, via *Machine, q Request, answer io.Writer) (int64, error) {
	r, err := http.NewRequestWithContext(ctx, q.Method, "http://"+via.Address+":"+S3Port+"/"+b.name+q.Path, bytes.NewReader(q.Body))
	if err != nil {
		return 0, err
	}
	r.URL.RawQuery = q.Query
	b.sign(r)
	resp, err := b.web.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusMultipleChoices {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 300)) // the status says enough
		return 0, fmt.Errorf("%s %s: %s: %s", q.Method, r.URL, resp.Status, text)
	}
	return io.Copy(answer, resp.Body)
}

// sign adds a signature of version 4.
func (b *Bucket) sign(r *http.Request) {
	const algorithm, signed, payload = "AWS4-HMAC-SHA256", "host;x-amz-content-sha256;x-amz-date", "UNSIGNED-PAYLOAD"
	stamp := time.Now().UTC().Format("20060102T150405Z")
	day := stamp[:8]
	k := b.signing.Load()
	if k == nil || k.day != day {
		k = &signingKey{day, mac(mac(mac(mac([]byte("AWS4"+b.key.Secret), day), region), "s3"), "aws4_request")}
		b.signing.Store(k)
	}
	sum := sha256.Sum256([]byte(r.Method + "\n" + r.URL.Path + "\n" + r.URL.RawQuery + "\nhost:" + r.Host +
		"\nx-amz-content-sha256:" + payload + "\nx-amz-date:" + stamp + "\n\n" + signed + "\n" + payload))
	scope := day + "/" + region + "/s3/aws4_request"
	signature := mac(k.key, algorithm+"\n"+stamp+"\n"+scope+"\n"+hex.EncodeToString(sum[:]))
	r.Header.Set("X-Amz-Date", stamp)
	r.Header.Set("X-Amz-Content-Sha256", payload)
	r.Header.Set("Authorization", algorithm+" Credential="+b.key.ID+"/"+scope+", SignedHeaders="+signed+", Signature="+hex.EncodeToString(signature))
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}
