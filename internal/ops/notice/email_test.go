package notice_test

import (
	"bufio"
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/textproto"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/ops/notice"
)

// mailServer takes mail, one message a connection.
type mailServer struct {
	addr string
	auth string // what it offers: "PLAIN", "LOGIN" or ""
	tls  *tls.Config
	now  bool        // TLS from the first byte
	got  chan string // said, a line each; the message after DATA

	greylisted atomic.Int32 // attempts for grey@
}

func newMailServer(t *testing.T, auth string, conf *tls.Config, now bool) *mailServer {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	s := &mailServer{addr: l.Addr().String(), auth: auth, tls: conf, now: now, got: make(chan string, 10)}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go s.serve(c)
		}
	}()
	return s
}

func (s *mailServer) serve(c net.Conn) {
	defer func() { c.Close() }()
	var said strings.Builder
	defer func() { s.got <- said.String() }()
	private := s.now
	if s.now {
		c = tls.Server(c, s.tls)
	}
	r := textproto.NewReader(bufio.NewReader(c))
	say := func(text string) { _, _ = io.WriteString(c, text+"\r\n") }
	say("220 test ESMTP")
	for {
		line, err := r.ReadLine()
		if err != nil {
			return
		}
		said.WriteString(line + "\n")
		switch verb, _, _ := strings.Cut(strings.ToUpper(line), " "); verb {
		case "EHLO":
			say("250-test")
			if s.tls != nil && !private {
				say("250-STARTTLS")
			}
			if s.auth != "" && (private || s.tls == nil) {
				say("250-AUTH " + s.auth)
			}
			say("250 8BITMIME")
		case "STARTTLS":
			say("220 go on")
			c, private = tls.Server(c, s.tls), true
			r = textproto.NewReader(bufio.NewReader(c))
		case "AUTH":
			for _, ask := range []string{"Username:", "Password:"} {
				if s.auth != "LOGIN" {
					break
				}
				say("334 " + base64.StdEncoding.EncodeToString([]byte(ask)))
				line, _ := r.ReadLine()
				said.WriteString(line + "\n")
			}
			say("235 welcome")
		case "DATA":
			say("354 go on")
			b, err := r.ReadDotBytes()
			if err != nil {
				return
			}
			if bytes.Contains(b, []byte("poison")) {
				say("554 spam")
				continue
			}
			said.Write(b)
			say("250 taken")
		case "QUIT":
			say("221 bye")
			return
		default:
			if strings.Contains(line, "grey@") && s.greylisted.Add(1) <= 2 {
				say("450 try later")
				continue
			}
			if strings.Contains(line, "nobody@") {
				say("550 there is no such person")
				continue
			}
			say("250 ok")
		}
	}
}

// certificate makes one for 127.0.0.1 and the file with which it is trusted.
func certificate(t *testing.T) (*tls.Config, string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	ca := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}, ca
}

// mailTo sends a test message.
func mailTo(t *testing.T, o notice.EmailOptions) error {
	t.Helper()
	e, err := notice.NewEmail(o)
	if err != nil {
		t.Fatal(err)
	}
	c := newHand(0)
	notifier := notice.NewNotifier(notice.NotifierOptions{
		Notices: openLog(t, osfstest.NewMem(osfstest.MemOptions{}), c), Receivers: []notice.Receiver{{Name: "e-mail", Sender: e}}, Server: "näs", Clock: c, Log: quiet,
	})
	out, err := notifier.Test(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return out[0].Err
}

func TestEmail(t *testing.T) {
	conf, ca := certificate(t)
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("se cret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	o := notice.EmailOptions{To: []string{"Ann Ä <ann@example.org>", "bob@example.org"}, From: "strake@example.org", User: "u", PasswordFile: password}
	for _, c := range []struct {
		name, scheme, auth string
		tls, now           bool
	}{
		{"tls at once", "smtps", "PLAIN", true, true},
		{"starttls", "smtp", "PLAIN LOGIN", true, false},
		{"login alone", "smtp", "LOGIN", true, false},
		{"this machine", "smtp", "PLAIN", false, false},
	} {
		s, o := newMailServer(t, c.auth, nil, c.now), o
		if c.tls {
			s.tls, o.CAFile = conf, ca
		}
		o.Server = c.scheme + "://" + s.addr
		if err := mailTo(t, o); err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		said := <-s.got
		plain := base64.StdEncoding.EncodeToString([]byte("\x00u\x00se cret"))
		if c.auth == "LOGIN" {
			plain = base64.StdEncoding.EncodeToString([]byte("se cret"))
		}
		if !strings.Contains(said, plain) || !strings.Contains(said, "RCPT TO:<bob@example.org>") {
			t.Errorf("%s:\n%s", c.name, said)
		}
		_, text, _ := strings.Cut(said, "DATA\n")
		m, err := mail.ReadMessage(bytes.NewReader([]byte(text)))
		if err != nil {
			t.Fatal(err)
		}
		title, err := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
		to, err2 := m.Header.AddressList("To")
		body, err3 := io.ReadAll(quotedprintable.NewReader(m.Body))
		if err != nil || err2 != nil || err3 != nil || !strings.HasPrefix(title, "näs: This is a test") || len(to) != 2 || !strings.Contains(string(body), "Strake on näs") {
			t.Errorf("%s: %q %v %s %v %v %v", c.name, title, to, body, err, err2, err3)
		}
	}
}

// Who is known to the mail server hears of it, also where others are not.
func TestEmailPartly(t *testing.T) {
	s := newMailServer(t, "", nil, false)
	err := mailTo(t, notice.EmailOptions{To: []string{"nobody@example.org", "ann@example.org"}, From: "strake@example.org", Server: "smtp://" + s.addr})
	if part := new(notice.PartialError); !errors.As(err, &part) || !strings.Contains(err.Error(), "nobody@example.org") {
		t.Errorf("got %v", err)
	}
	if said := <-s.got; !strings.Contains(said, "DATA") || !regexp.MustCompile(`EHLO (\[127\.0\.0\.1\]|\S+\.\S+)\n`).MatchString(said) {
		t.Errorf("said:\n%s", said)
	}
}

// Mail is not sent without encryption, to a server that nobody vouches for, or in part.
func TestEmailRefused(t *testing.T) {
	conf, ca := certificate(t)
	for want, c := range map[string]struct {
		tls *tls.Config
		ca  string
		to  string
		now bool
	}{
		"STARTTLS":           {ca: ca, to: "ann@example.org"},
		"certificate":        {tls: conf, to: "ann@example.org", now: true},
		"nobody@example.org": {tls: conf, ca: ca, to: "nobody@example.org"},
	} {
		s := newMailServer(t, "", c.tls, c.now)
		scheme := map[bool]string{true: "smtps://", false: "smtp://"}[c.now]
		err := mailTo(t, notice.EmailOptions{To: []string{c.to}, From: "strake@example.org", Server: scheme + s.addr, CAFile: c.ca})
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), s.addr) {
			t.Errorf("want %s: %v", want, err)
		}
		if said := <-s.got; strings.Contains(said, "DATA") {
			t.Errorf("sent:\n%s", said)
		}
	}
}
