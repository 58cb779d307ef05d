package httpdoor

import "testing"

func TestMediaType(t *testing.T) {
	for name, want := range map[string]string{
		"a/index.html": "text/html; charset=utf-8", "IMG.JPG": "image/jpeg", "a.tar.zst": "application/zstd", "a.7z": "application/x-7z-compressed",
		"a.jpg/b": "", "jpg": "", "a.": "", "a.html text": "", "a.nobody-knows": "",
	} {
		if got := MediaType(name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}
