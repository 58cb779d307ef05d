package httpdoor

import (
	"mime"
	"path"
	"strings"
)

// MediaType returns the Content-Type for a file name's extension, or "" if it is unknown. Common types come
// from a built-in table, so that all doors and nodes agree, even in a container without /etc/mime.types. The
// system's table supplies the others.
func MediaType(name string) string {
	ext := strings.ToLower(path.Ext(name))
	if ext == "" {
		return ""
	}
	if _, rest, ok := strings.Cut(mediaTypes, "\n"+ext+" "); ok && !strings.ContainsAny(ext, " \n") {
		kind, _, _ := strings.Cut(rest, "\n")
		return kind
	}
	return mime.TypeByExtension(ext)
}

// mediaTypes has one extension and its type on each line.
const mediaTypes = `
.jpg image/jpeg
.jpeg image/jpeg
.png image/png
.gif image/gif
.webp image/webp
.avif image/avif
.heic image/heic
.heif image/heif
.svg image/svg+xml
.ico image/vnd.microsoft.icon
.bmp image/bmp
.tif image/tiff
.tiff image/tiff
.html text/html; charset=utf-8
.htm text/html; charset=utf-8
.css text/css; charset=utf-8
.js text/javascript; charset=utf-8
.mjs text/javascript; charset=utf-8
.txt text/plain; charset=utf-8
.log text/plain; charset=utf-8
.md text/markdown; charset=utf-8
.csv text/csv; charset=utf-8
.tsv text/tab-separated-values; charset=utf-8
.ics text/calendar; charset=utf-8
.vcf text/vcard; charset=utf-8
.vtt text/vtt; charset=utf-8
.xml text/xml; charset=utf-8
.xhtml application/xhtml+xml
.atom application/atom+xml
.rss application/rss+xml
.json application/json
.webmanifest application/manifest+json
.yaml application/yaml
.yml application/yaml
.toml application/toml
.wasm application/wasm
.woff font/woff
.woff2 font/woff2
.ttf font/ttf
.otf font/otf
.mp4 video/mp4
.m4v video/mp4
.mov video/quicktime
.webm video/webm
.mkv video/x-matroska
.avi video/x-msvideo
.mpg video/mpeg
.mpeg video/mpeg
.ogv video/ogg
.m3u8 application/vnd.apple.mpegurl
.mpd application/dash+xml
.mp3 audio/mpeg
.m4a audio/mp4
.aac audio/aac
.flac audio/flac
.ogg audio/ogg
.opus audio/ogg
.wav audio/wav
.pdf application/pdf
.epub application/epub+zip
.rtf application/rtf
.doc application/msword
.xls application/vnd.ms-excel
.ppt application/vnd.ms-powerpoint
.docx application/vnd.openxmlformats-officedocument.wordprocessingml.document
.xlsx application/vnd.openxmlformats-officedocument.spreadsheetml.sheet
.pptx application/vnd.openxmlformats-officedocument.presentationml.presentation
.odt application/vnd.oasis.opendocument.text
.ods application/vnd.oasis.opendocument.spreadsheet
.odp application/vnd.oasis.opendocument.presentation
.parquet application/vnd.apache.parquet
.zip application/zip
.tar application/x-tar
.gz application/gzip
.bz2 application/x-bzip2
.xz application/x-xz
.zst application/zstd
.7z application/x-7z-compressed
`
