//go:build linux

package kubernetes

import (
	"bytes"
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestMain lets the test binary stand in for a sidecar, under that one's name. The stand-ins take only the flags that the
// chart gives, and speak just enough gRPC.
func TestMain(m *testing.M) {
	standIn := map[string]func(socket, arg string) error{"csi-node-driver-registrar": register, "livenessprobe": probe}[filepath.Base(os.Args[0])]
	if standIn == nil {
		os.Exit(m.Run())
	}
	flags := flag.NewFlagSet(os.Args[0], flag.ExitOnError)
	socket, arg := flags.String("csi-address", "", ""), flags.String("kubelet-registration-path", "", "")
	flags.StringVar(arg, "http-endpoint", "", "")
	_ = flags.Parse(os.Args[1:]) // it exits
	log.Fatal(standIn(*socket, *arg))
}

func plainHTTP2() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	return p
}

// frameHeader is the length of what precedes a gRPC message.
const frameHeader = 5

// frame encodes a message whose fields 1, 2, … are strings.
func frame(fields ...string) []byte {
	var m []byte
	for i, f := range fields {
		m = append(binary.AppendUvarint(append(m, byte(i+1)<<3|2), uint64(len(f))), f...)
	}
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(m))), m...)
}

// identity calls a method of the driver's Identity service, and returns the message that it answers.
func identity(socket, method string) ([]byte, error) {
	transport := &http.Transport{Protocols: plainHTTP2(), DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	defer transport.CloseIdleConnections()
	resp, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Post("http://driver/csi.v1.Identity/"+method, "application/grpc", bytes.NewReader(frame()))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	if resp.Trailer.Get("Grpc-Status") != "0" || len(b) < frameHeader {
		return nil, fmt.Errorf("%s: %v %v", method, resp.Header, resp.Trailer)
	}
	return b[frameHeader:], nil
}

// register tells kubelet the driver's name and its socket on the node.
func register(socket, onNode string) error {
	info, err := identity(socket, "GetPluginInfo")
	for ; err != nil; info, err = identity(socket, "GetPluginInfo") {
		log.Print(err)
		time.Sleep(time.Second)
	}
	name := string(info[2 : 2+info[1]]) // the first field, of at most 63 bytes
	path := "/registration/" + name + "-reg.sock"
	_ = os.Remove(path) // that of the previous pod, if any
	l, err := net.Listen("unix", path)
	if err != nil {
		return err
	}
	answer := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Trailer", "Grpc-Status")
		if filepath.Base(r.URL.Path) == "GetInfo" {
			_, _ = w.Write(frame("CSIPlugin", name, onNode, "1.0.0"))
		} else {
			_, _ = w.Write(frame())
		}
		w.Header().Set("Grpc-Status", "0")
	}
	return (&http.Server{Handler: http.HandlerFunc(answer), Protocols: plainHTTP2(), ReadHeaderTimeout: time.Minute}).Serve(l)
}

// probe answers whether the driver does.
func probe(socket, listen string) error {
	answer := func(w http.ResponseWriter, _ *http.Request) {
		if _, err := identity(socket, "Probe"); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}
	return (&http.Server{Addr: listen, Handler: http.HandlerFunc(answer), ReadHeaderTimeout: time.Minute}).ListenAndServe()
}
