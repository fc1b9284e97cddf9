package drivers

import (
	"strings"
	"testing"
)

// TestUserStoreLocation checks that a variable which selects another store changes the location,
// and that one which only changes the credentials changes the principal instead.
func TestUserStoreLocation(t *testing.T) {
	const account = "AZURE_STORAGE_CONNECTION_STRING=AccountName="
	for _, tt := range []struct {
		uri, before, after string
		sameStore          bool
	}{
		{"az://c", "AZURE_STORAGE_ACCOUNT=a", "AZURE_STORAGE_ACCOUNT=b", false},
		{"az://c", account + "a;AccountKey=1", account + "b;AccountKey=1", false},
		{"az://c", account + "a;AccountKey=1", account + "a;AccountKey=2", true},
		{"swift://c", "OS_AUTH_URL=http://a", "OS_AUTH_URL=http://b", false},
		{"swift://c", "OS_PROJECT_NAME=a", "OS_PROJECT_NAME=b", false},
		{"swift://c", "OS_USERNAME=a", "OS_USERNAME=b", true},
		{"hdfs://prod/data", "HADOOP_CONF_DIR=/a", "HADOOP_CONF_DIR=/b", false},
		{"hdfs://prod/data", "HADOOP_USER_NAME=a", "HADOOP_USER_NAME=b", true},
	} {
		t.Run(tt.after, func(t *testing.T) {
			var locations, principals [2]string
			for i, variable := range []string{tt.before, tt.after} {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, value)

				s, err := FindUserStore(t.Context(), tt.uri, nil)
				if err != nil {
					t.Fatal(err)
				}
				locations[i] = s.Location
				identity, err := s.identify(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				principals[i] = identity.Name
			}

			if (locations[0] == locations[1]) != tt.sameStore || (tt.sameStore && principals[0] == principals[1]) {
				t.Errorf("the locations are %q, and the principals %q", locations, principals)
			}
		})
	}
}
