// Package extract tests 'strake extract' as a program, on stores that a real server has written.
package extract
