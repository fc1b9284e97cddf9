package drivers

import (
	"cmp"
	"os"
	"os/user"
	"path/filepath"

	"github.com/forebay/forebay/system/ufs/hf"
)

// serverCredentialFiles returns the files from which a driver's SDK may take the credentials of
// this process, and which the SDK reads only once. They need not exist. The SDKs themselves reread
// the token files of workload identities, and the other drivers take files only from options.
func serverCredentialFiles(scheme string) []string {
	home := homeDir()
	switch scheme {
	case "s3":
		return []string{
			cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(home, ".aws/credentials")),
			cmp.Or(os.Getenv("AWS_CONFIG_FILE"), filepath.Join(home, ".aws/config")),
		}
	case "gs":
		login := filepath.Join(home, ".config/gcloud/application_default_credentials.json")
		return []string{cmp.Or(os.Getenv("GOOGLE_APPLICATION_CREDENTIALS"), login)}
	case "hf":
		return []string{hf.TokenFile()}
	case "az":
		if path := os.Getenv("AZURE_CLIENT_CERTIFICATE_PATH"); path != "" {
			return []string{path}
		}
	}
	return nil
}

// homeDir returns the home directory as the SDKs find it. A system service may have no $HOME.
func homeDir() string {
	if home := os.Getenv("HOME"); home != "" {
		return home
	}
	if account, err := user.Current(); err == nil {
		return account.HomeDir
	}
	return ""
}

// readServerFiles returns the content of each file, or "" for one that cannot be read.
func readServerFiles(paths []string) []string {
	contents := make([]string, len(paths))
	for i, path := range paths {
		if absolute, err := filepath.Abs(path); err == nil {
			contents[i], _ = readReference(absolute)
		}
	}
	return contents
}
