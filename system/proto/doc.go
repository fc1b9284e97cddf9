// Package proto contains the wire protocol: the .proto files and the Go code that "make proto"
// generates from them. Package rpc converts between these messages and the types of package dfs.
package proto
