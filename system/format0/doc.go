// Package format0 converts what builds before release 0.1.0 have stored to format 1. Nothing else
// knows format 0, except that package repository reads its descriptors of dataset snapshots, which
// lie in stores that may be shared or read-only.
//
// Format 1 widened file versions to 64 bits, and dropped hard links, TTLs and the links that
// policies left behind. Neither format has a mark of its own, so they are told apart by contents.
//
// Every conversion can be interrupted at any point, and is finished by the next call.
package format0
