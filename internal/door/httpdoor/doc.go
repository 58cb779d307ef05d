// Package httpdoor is what the doors over HTTP have in common.
//
// It owns: how a server runs and ends, who the client of a request is, the bounds on XML and JSON
// bodies, the status of an error, the media type of a name, and how a file is sent. It must not know any protocol above HTTP.
package httpdoor
