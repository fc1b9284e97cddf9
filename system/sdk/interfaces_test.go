//go:build integration

package sdk_test

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
)

// outcomes has the SHA-256 of each file in a tree, or "error: " and why it cannot be read.
type outcomes map[string]string

func outcomeOf(data []byte, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	return fmt.Sprintf("%x", sha256.Sum256(data))
}

// treeReader lists and reads a tree through one interface.
type treeReader struct {
	name string
	read func(root string) outcomes
}

// interfaces starts a client of each interface. They run until the test ends.
func (f *fixture) interfaces() []treeReader {
	key, err := auth.NewStore(f.root).Create(f.Context(), auth.Credential{Kind: auth.Key, User: "nobody"})
	f.ok(err)
	token, err := auth.NewStore(f.root).Create(f.Context(), auth.Credential{Kind: auth.Token, User: "nobody"})
	f.ok(err)
	gateway, err := f.cluster.Gateway(f.Context(), "gateway")
	f.ok(err)

	rest := func(what, name string) string {
		return "http://" + gateway.REST + "/api/v1/" + what + "?path=" + url.QueryEscape(name)
	}
	webHDFS := func(what, name string) string {
		return "http://" + gateway.REST + "/webhdfs/v1" + (&url.URL{Path: name}).EscapedPath() + "?op=" + what
	}

	return []treeReader{
		{"Go", f.readWithGo},
		{"FUSE", f.mountReader("general")},
		{"FUSE dataset profile", f.mountReader("dataset")},
		{"S3", f.s3Reader(f.s3Client(gateway.S3, key.ID, key.Secret))},
		{"REST", f.httpReader(token.Secret, rest, "entries", "files")},
		{"WebHDFS", f.httpReader(token.Secret, webHDFS, "LISTSTATUS", "OPEN")},
		{"Python", f.programReader(filepath.Join(f.tools, "snapshots/bin/python"), "testdata/read_tree.py")},
		{"Java", f.programReader("java", "-cp", filepath.Join(f.tools, "forebay-client.jar"),
			"testdata/ReadTree.java")},
	}
}

func (f *fixture) readWithGo(root string) outcomes {
	got := outcomes{}
	f.ok(f.root.WalkDir(f.Context(), root, func(name string, s *dfs.FileStatus, err error) error {
		if err == nil && !s.IsDir() {
			got[name[len(root)+1:]] = outcomeOf(f.root.ReadFile(f.Context(), name))
		}
		return err
	}))
	return got
}

func (f *fixture) mountReader(profile string) func(string) outcomes {
	mount, err := f.cluster.Mount(f.Context(), profile, "--profile", profile)
	f.ok(err)
	f.Cleanup(mount.Unmount)
	return func(root string) outcomes { return f.readLocal(mount.Point() + root) }
}

func (f *fixture) readLocal(root string) outcomes {
	got := outcomes{}
	f.ok(filepath.WalkDir(root, func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			got[name[len(root)+1:]] = outcomeOf(os.ReadFile(name))
		}
		return err
	}))
	return got
}

func (f *fixture) s3Client(endpoint, key, secret string) *minio.Client {
	c, err := minio.New(strings.TrimPrefix(endpoint, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(key, secret, ""), Region: "us-east-1", MaxRetries: 1,
	})
	f.ok(err)
	return c
}

func (f *fixture) s3Reader(c *minio.Client) func(string) outcomes {
	return func(root string) outcomes {
		got := outcomes{}
		bucket, prefix, _ := strings.Cut(root[1:]+"/", "/")
		options := minio.ListObjectsOptions{Prefix: prefix, Recursive: true}
		for listed := range c.ListObjects(f.Context(), bucket, options) {
			f.ok(listed.Err)
			object, err := c.GetObject(f.Context(), bucket, listed.Key, minio.GetObjectOptions{})
			f.ok(err)

			got[listed.Key[len(prefix):]] = outcomeOf(io.ReadAll(object))
			_ = object.Close()
		}
		return got
	}
}

// httpReader reads through REST or WebHDFS. Each listing must fit into one page.
func (f *fixture) httpReader(
	token string, urlOf func(what, name string) string, list, read string,
) func(string) outcomes {
	type entry struct{ Name, PathSuffix, Type string }

	return func(root string) outcomes {
		got := outcomes{}
		for dirs := []string{root}; len(dirs) > 0; dirs = dirs[1:] {
			var page struct {
				Items        []entry
				FileStatuses struct{ FileStatus []entry }
			}
			text, err := httpGet(f.Context(), urlOf(list, dirs[0]), token)
			f.ok(err)
			f.ok(json.Unmarshal(text, &page))

			for _, e := range append(page.Items, page.FileStatuses.FileStatus...) {
				name := path.Join(dirs[0], e.Name+e.PathSuffix)
				if strings.EqualFold(e.Type, "directory") {
					dirs = append(dirs, name)
				} else {
					got[name[len(root)+1:]] = outcomeOf(httpGet(f.Context(), urlOf(read, name), token))
				}
			}
		}
		return got
	}
}

// programReader starts a program that works like testdata/read_tree.py.
func (f *fixture) programReader(command ...string) func(string) outcomes {
	cmd := exec.CommandContext(f.Context(), command[0], command[1:]...)
	cmd.Env = f.env
	cmd.Stderr = f.Output()
	in, err := cmd.StdinPipe()
	f.ok(err)
	out, err := cmd.StdoutPipe()
	f.ok(err)

	f.ok(cmd.Start())
	f.Cleanup(func() { _ = cmd.Wait() })

	lines := bufio.NewScanner(out)
	return func(root string) outcomes {
		fmt.Fprintln(in, root)
		got := outcomes{}
		for lines.Scan() && lines.Text() != "" {
			name, outcome, _ := strings.Cut(lines.Text(), "\t")
			got[name] = outcome
		}
		return got
	}
}
