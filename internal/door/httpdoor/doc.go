// Package httpdoor holds the code that the HTTP-based doors share.
//
// It runs and stops servers, identifies clients behind proxies, limits XML and JSON bodies, maps errors to
// statuses and names to media types, and transfers file content. It implements no protocol above HTTP.
package httpdoor
