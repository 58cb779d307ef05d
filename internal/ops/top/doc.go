// Package top serves 'strake top' and 'strake trace': the current rates of clients, files, drives and buckets,
// and a stream of individual calls. It records calls only while a client is watching, and changes nothing in the
// store.
package top
