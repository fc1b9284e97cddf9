package experiments

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads/olap"
)

// sdkFile returns the path of a file that .ci/install/sdk has installed.
func sdkFile(name string) (string, error) {
	path := filepath.Join(os.Getenv("FOREBAY_SDKS"), name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("FOREBAY_SDKS lacks a part, which 'make results' installs: %w", err)
	}
	return filepath.Abs(path)
}

// urlOf returns the URL of the bucket in an embedded cluster.
func urlOf(in *testbed.Instance) string {
	return "forebay://" + in.Cluster.Masters()[0] + testbed.DataPath
}

// program is a running Python program that prints one JSON value per line.
type program struct {
	cmd      *exec.Cmd
	stdin    io.WriteCloser
	stdout   *bufio.Scanner
	problems bytes.Buffer
}

func startProgram(ctx context.Context, dir string, environ []string, command ...string) (*program, error) {
	p := &program{cmd: exec.CommandContext(ctx, command[0], command[1:]...)}
	p.cmd.Dir, p.cmd.Stderr = dir, &p.problems
	p.cmd.Env = append(append(os.Environ(), environ...),
		"AWS_ACCESS_KEY_ID="+remotestore.AccessKey, "AWS_SECRET_ACCESS_KEY="+remotestore.SecretKey)
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}

	p.stdin, err = p.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}

	p.stdout = bufio.NewScanner(stdout)
	return p, p.cmd.Start()
}

// receive decodes the next line of JSON. It copies other lines to standard error, because Spark's
// JVM can log to the same output. After an error, close explains it.
func (p *program) receive(v any) error {
	for p.stdout.Scan() {
		if json.Valid(p.stdout.Bytes()) {
			return json.Unmarshal(p.stdout.Bytes(), v)
		}
		fmt.Fprintln(os.Stderr, p.stdout.Text())
	}
	return errors.Join(io.ErrUnexpectedEOF, p.stdout.Err())
}

// close ends the program's input, and waits for it to exit.
func (p *program) close() error {
	_ = p.stdin.Close()
	if err := p.cmd.Wait(); err != nil {
		return fmt.Errorf("%s: %w: %s", p.cmd, err, p.problems.Bytes()[max(0, p.problems.Len()-4000):])
	}
	return nil
}

// sparkSession is one JVM that runs all trials, so that its code stays compiled.
type sparkSession struct {
	*env
	*program
	tables  string            // a local directory
	answers map[string]string // by query
}

func startSpark(ctx context.Context, e *env, s applicationsScenario) (_ *sparkSession, err error) {
	python, err1 := sdkFile("spark/bin/python")
	jar, err2 := sdkFile("forebay-client.jar")
	s3a, err3 := sdkFile("s3a")
	dir, err4 := e.bed.TempDir("olap")
	store, err5 := e.bed.Store(ctx)
	if err := errors.Join(err1, err2, err3, err4, err5); err != nil {
		return nil, err
	}

	e.result.RecordVersion(ctx, "Spark", python, "-c", "import pyspark; print(pyspark.__version__)")
	if err := os.WriteFile(filepath.Join(dir, "tpch.py"), olap.Script, 0o600); err != nil {
		return nil, err
	}

	submit := fmt.Sprintf("--master local[%d] --driver-memory 4g --driver-class-path %s:%s/*", s.Parallelism, jar, s3a)
	for _, setting := range []string{
		"spark.ui.enabled=false", "spark.ui.showConsoleProgress=false",
		fmt.Sprint("spark.sql.shuffle.partitions=", s.Parallelism),
		"spark.hadoop.fs.s3a.endpoint=" + store.Endpoint, "spark.hadoop.fs.s3a.endpoint.region=us-east-1",
		"spark.hadoop.fs.s3a.path.style.access=true", "spark.hadoop.fs.s3a.experimental.input.fadvise=random",
	} {
		submit += " --conf " + setting
	}

	spark := &sparkSession{env: e, tables: filepath.Join(dir, "tables"), answers: map[string]string{}}
	spark.program, err = startProgram(ctx, dir, []string{"PYSPARK_SUBMIT_ARGS=" + submit + " pyspark-shell"},
		python, "tpch.py", spark.tables, fmt.Sprint(s.Orders))
	return spark, err
}

const s3aURL = "s3a://" + testbed.Bucket

// prepare uploads the tables, and warms up the JVM.
func (s *sparkSession) prepare(ctx context.Context) error {
	if _, err := s.query(s.tables); err != nil { // This waits for the tables.
		return err
	}
	if err := s.upload(ctx, s.tables); err != nil {
		return err
	}

	s.result.Note("Spark's tables have %d MB.", harness.DiskUsage(s.tables)/1e6)
	return s.bed.Unthrottled(ctx, func() error {
		return s.warmUntilFlat(ctx, "Spark", directReads, "passes",
			func(context.Context) (tally, error) { return s.query(s3aURL) })
	})
}

func (s *sparkSession) pass(_ context.Context, in *testbed.Instance) (tally, error) {
	if in.Cluster == nil {
		return s.query(s3aURL)
	}
	return s.query(urlOf(in))
}

// query runs all queries on the tables at a URL. It fails if an answer differs from an earlier one.
func (s *sparkSession) query(url string) (tally, error) {
	var steps []struct {
		Name, Answer string
		Seconds      float64
	}
	_, err := fmt.Fprintln(s.stdin, url)
	if err = errors.Join(err, s.receive(&steps)); err != nil {
		return tally{}, fmt.Errorf("query %s: %w", url, err)
	}

	t := tally{items: 1}
	for _, step := range steps {
		if want, ok := s.answers[step.Name]; ok && step.Answer != want {
			return tally{}, fmt.Errorf("%s on %s returned %s, want %s", step.Name, url, step.Answer, want)
		}
		s.answers[step.Name] = step.Answer
		t.seconds += step.Seconds
		if step.Name != "open" { // That step is not a query.
			t.latencies = append(t.latencies, time.Duration(step.Seconds*float64(time.Second)))
		}
	}
	return t, nil
}
