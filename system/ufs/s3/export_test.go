package s3

// SetCopyLimit lowers the size above which objects are copied in parts.
func (s *Store) SetCopyLimit(bytes int64) { s.copyLimitBytes = bytes }
