package drives

import "testing"

func TestOnLoopback(t *testing.T) {
	for host, want := range map[string]bool{
		"127.0.0.1": true, "127.8.9.1": true, "[::1]": true, "[::ffff:127.0.0.1]": true, "0.0.0.0": true,
		"localhost": true, "LocalHost.": true, "minio.localhost": true,
		"192.168.1.9": false, "nas": false, "notlocalhost": false, "localhost.example.org": false,
	} {
		where := "s3://b/p?endpoint=http://" + host + ":9000"
		if OnLoopback(where) != want {
			t.Errorf("%s: on loopback is not %v", host, want)
		}
	}
	if OnLoopback("s3://localhost/p") || OnLoopback("/mnt/disk") {
		t.Error("a place without an endpoint is on loopback")
	}
}
