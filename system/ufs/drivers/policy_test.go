package drivers

import "testing"

// TestAllowList checks that an entry covers only itself and what is below it.
func TestAllowList(t *testing.T) {
	list := AllowList{"/data", "s3://team/a", "gs://", "https://minio:9000", "hf://datasets/o/n", "hf://o/n/dir"}
	for _, c := range []struct {
		uri, endpoint string
		allowed       bool
	}{
		{"/data", "", true}, {"file:///data/x", "", true}, {"s3a://team/a/b", "", true}, {"gs://any", "", true},
		{"s3://team/a", "minio:9000", true},
		{"/database", "", false}, {"/data/../etc", "", false}, {"file:///data/%2e%2e/etc", "", false},
		{"data", "", false},
		{"hf://datasets/o/n@v2/dir", "", true}, {"hf://datasets/o/n2@v2", "", false}, {"hf://o/n/dir@x", "", false},
		{"s3://team", "", false}, {"s3://team/ab", "", false}, {"s3://other/../team/a", "", false},
		{"az://team/a", "", false},
		{"s3://team/a", "http://minio:9000", false}, {"s3://team/a", "https://minio:9000@evil", false},
		{"s3://team/a", "https://evil/../minio:9000", false},
	} {
		if err := list.Check(c.uri, map[string]string{"endpoint": c.endpoint}); (err == nil) != c.allowed {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
