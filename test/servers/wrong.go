package servers

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"time"
)

const loginPage = "<!DOCTYPE html><html><head><title>Log in</title></head><body><form>Please log in</form></body></html>"

// WrongAnswers returns, by name, the answers that something on the way gives in place of a service, which never sees the
// request. None says anything about the bucket.
func WrongAnswers() map[string]Rule {
	const html, xml, json = "text/html; charset=utf-8", "application/xml", "application/json"
	all := map[string]Rule{
		"static page":         staticPage,
		"empty 200 with ETag": page(200, "", "", "ETag", `"65a1f3c2-0"`),
		"empty 308":           page(308, "", ""),
		"json 200":            page(200, json, "{}"),
		"json 404":            page(404, json, `{"error":{"code":404,"message":"no route"}}`),
		"xml 200":             page(200, xml, `<?xml version="1.0"?><Response><Status>OK</Status></Response>`),
		"xml 404":             page(404, xml, `<?xml version="1.0"?><Fault><Reason>no route</Reason></Fault>`),
		"text 404":            page(404, "text/plain", "404 page not found\n"),
		"unknown error":       unknownError,
	}
	for _, status := range []int{200, 201, 202, 204, 304, 404} {
		all[fmt.Sprint("empty ", status)] = page(status, "", "")
	}
	for _, status := range []int{200, 400, 401, 403, 404, 405, 407, 410, 412, 413, 416, 501, 502, 507, 511} {
		all[fmt.Sprint("page ", status)] = page(status, html, loginPage)
	}
	for _, status := range []int{301, 302, 307, 308} {
		all[fmt.Sprint("redirect ", status)] = page(status, html, loginPage, "Location", "/login")
	}
	return all
}

// DamagedAnswers returns, by name, the ways in which the service's own answer is changed on its way back. Each leaves some
// answers intact, such as those without a body.
func DamagedAnswers() map[string]Rule {
	return map[string]Rule{
		"cut connection": CutsBodies,
		"half a body": rewritten(func(got *httptest.ResponseRecorder) {
			if n := got.Body.Len(); n > 0 {
				got.Body.Truncate(n / 2)
				got.Header().Set("Content-Length", strconv.Itoa(n/2))
			}
		}),
		"range as 200": rewritten(func(got *httptest.ResponseRecorder) {
			if got.Code == http.StatusPartialContent {
				got.Code = http.StatusOK
				got.Header().Del("Content-Range")
			}
		}),
		"status alone": rewritten(func(got *httptest.ResponseRecorder) {
			clear(got.Header())
			got.Body.Reset()
		}),
	}
}

// Cache is a proxy that repeats its first answer to each read, as if that were a minute old. Unless it obeys, it ignores the
// request's Cache-Control, as most content delivery networks do.
func Cache(obeys bool) Rule {
	var answers sync.Map
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead || obeys && r.Header.Get("Cache-Control") == "no-cache" {
			next.ServeHTTP(w, r)
			return
		}
		key := r.Method + r.RequestURI + r.Header.Get("Range") + r.Header.Get("X-Ms-Range")
		stored, hit := answers.LoadOrStore(key, recorded(r, next))
		got, age := stored.(*httptest.ResponseRecorder), "0"
		if hit {
			age = "60"
		}
		copyHeader(w, got)
		w.Header().Set("Age", age)
		w.WriteHeader(got.Code)
		_, _ = w.Write(got.Body.Bytes())
	}
}

// Compresses is a sound proxy that compresses all that a client accepts so, and marks every ETag as weak.
func Compresses(w http.ResponseWriter, r *http.Request, next http.Handler) {
	accepted := strings.Contains(r.Header.Get("Accept-Encoding"), "gzip")
	r.Header.Set("Accept-Encoding", "identity")
	rewritten(func(got *httptest.ResponseRecorder) {
		h := got.Header()
		if etag := h.Get("ETag"); etag != "" && (r.Method == http.MethodGet || r.Method == http.MethodHead) {
			h.Set("ETag", "W/"+etag)
		}
		if accepted && got.Body.Len() > 0 {
			plain := got.Body
			got.Body = new(bytes.Buffer)
			z := gzip.NewWriter(got.Body)
			_, _ = plain.WriteTo(z) // to memory
			_ = z.Close()
			h.Set("Content-Encoding", "gzip")
			h.Del("Content-Length")
		}
	})(w, r, next)
}

// page answers with a fixed body. header has names and values in turn.
func page(status int, contentType, body string, header ...string) Rule {
	return func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		_, _ = io.Copy(io.Discard, r.Body) // or the client may see a reset instead
		for i := 0; i < len(header); i += 2 {
			w.Header().Set(header[i], header[i+1])
		}
		if contentType != "" {
			w.Header().Set("Content-Type", contentType)
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

// staticPage is a web server with one file for all paths. It honours ranges and conditions.
func staticPage(w http.ResponseWriter, r *http.Request, _ http.Handler) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("ETag", `"0cc175b9c0f1b6a831c399e269772661"`)
	http.ServeContent(w, r, "index.html", time.Unix(1.7e9, 0), strings.NewReader(loginPage))
}

// unknownError has the form of the service's own errors, and a code that no service has.
func unknownError(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if strings.Contains(r.URL.Path, "/storage/v1/") {
		page(400, "application/json", `{"error":{"code":400,"message":"try again","errors":[{"reason":"hiccup"}]}}`)(w, r, next)
		return
	}
	page(400, "application/xml", "<Error><Code>Hiccup</Code><Message>try again</Message></Error>",
		"X-Amz-Request-Id", "1", "X-Ms-Request-Id", "1", "X-Ms-Error-Code", "Hiccup")(w, r, next)
}

func rewritten(change func(*httptest.ResponseRecorder)) Rule {
	return func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		got := recorded(r, next)
		change(got)
		copyHeader(w, got)
		w.WriteHeader(got.Code)
		_, _ = w.Write(got.Body.Bytes())
	}
}
