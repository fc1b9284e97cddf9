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

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads/olap"
)

// sdkFile returns the path of a file that .ci/install/sdk has installed.
func sdkFile(name string) (string, error) {
	path := filepath.Join(os.Getenv("FOREBAY_SDKS"), name)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("FOREBAY_SDKS lacks a part, which the experiment's make target installs: %w", err)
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

type olapScenario struct {
	Orders int `yaml:"orders"` // TPC-H's scale factor 1 has 1.5 million
	Slots  int `yaml:"slots"`  // tasks that Spark runs at a time
	Runs   int `yaml:"runs"`
}

func sparkQueries() Experiment {
	return define(Experiment{Name: "olap", Suite: SuiteLong, Question: "How much faster are Spark's queries?"},
		olapScenario{1_500_000, 8, 3}, olapScenario{10_000, 2, 1}, runOLAP, func(r *harness.Result) []plot.Figure {
			var steps []plot.Panel
			for _, name := range r.Cases() {
				if name != "all" {
					steps = append(steps, r.Panel(name, name, 0, "seconds"))
				}
			}

			return withData(
				bars("total", "Four Spark queries over a store with 30 ms latency",
					r.Panel("seconds (less is better)", "all", 0, "seconds"),
					r.Panel("requests to the store", "all", 0, "store_requests")),
				bars("queries", "Seconds for each step (less is better)", steps...))
		})
}

// sparkSession is one JVM that runs all trials, so that its code stays compiled.
type sparkSession struct {
	*env
	*program
	answers map[string]string // by query
}

func runOLAP(ctx context.Context, e *env, s olapScenario) (err error) {
	python, err1 := sdkFile("spark/bin/python")
	jar, err2 := sdkFile("forebay-client.jar")
	s3a, err3 := sdkFile("s3a")
	dir, err4 := e.bed.TempDir("olap")
	store, err5 := e.bed.Store(ctx)
	if err := errors.Join(err1, err2, err3, err4, err5); err != nil {
		return err
	}

	e.result.RecordVersion(ctx, "Spark", python, "-c", "import pyspark; print(pyspark.__version__)")
	if err := os.WriteFile(filepath.Join(dir, "tpch.py"), olap.Script, 0o600); err != nil {
		return err
	}

	submit := fmt.Sprintf("--master local[%d] --driver-memory 4g --driver-class-path %s:%s/*", s.Slots, jar, s3a)
	for _, setting := range []string{
		"spark.ui.enabled=false", "spark.ui.showConsoleProgress=false",
		fmt.Sprint("spark.sql.shuffle.partitions=", s.Slots),
		"spark.hadoop.fs.s3a.endpoint=" + store.Endpoint, "spark.hadoop.fs.s3a.endpoint.region=us-east-1",
		"spark.hadoop.fs.s3a.path.style.access=true", "spark.hadoop.fs.s3a.experimental.input.fadvise=random",
	} {
		submit += " --conf " + setting
	}

	tables := filepath.Join(dir, "tables")
	spark := &sparkSession{env: e, answers: map[string]string{}}
	spark.program, err = startProgram(ctx, dir, []string{"PYSPARK_SUBMIT_ARGS=" + submit + " pyspark-shell"},
		python, "tpch.py", tables, fmt.Sprint(s.Orders))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, spark.close()) }()

	if _, err := spark.query(tables); err != nil { // This waits for the tables.
		return err
	}
	if err := e.upload(ctx, tables); err != nil {
		return err
	}

	e.result.Note("The tables have %d MB.", harness.DiskUsage(tables)/1e6)
	return harness.Repeat(ctx, s.Runs, true,
		func(run int) error { return spark.measure("S3 direct", "s3a://"+testbed.Bucket, run) },
		func(run int) error {
			in, err := e.bed.Start(ctx, testbed.System{Kind: testbed.Forebay, CacheBytes: 2 << 30}, nil)
			if err != nil {
				return err
			}
			if err = spark.measure("Forebay, cold", urlOf(in), run); err == nil {
				err = spark.measure("Forebay, warm", urlOf(in), run)
			}
			return errors.Join(err, in.Close())
		},
		func(run int) error { return spark.measure("local disk", tables, run) })
}

// query runs all queries on the tables at a URL, and returns the seconds of each step. It fails if
// an answer differs from an earlier one.
func (s *sparkSession) query(url string) (map[string]float64, error) {
	var steps []struct {
		Name, Answer string
		Seconds      float64
	}
	_, err := fmt.Fprintln(s.stdin, url)
	if err = errors.Join(err, s.receive(&steps)); err != nil {
		return nil, fmt.Errorf("query %s: %w", url, err)
	}

	seconds := map[string]float64{}
	for _, step := range steps {
		if want, ok := s.answers[step.Name]; ok && step.Answer != want {
			return nil, fmt.Errorf("%s on %s returned %s, want %s", step.Name, url, step.Answer, want)
		}
		s.answers[step.Name], seconds[step.Name] = step.Answer, step.Seconds
	}
	return seconds, nil
}

func (s *sparkSession) measure(system, url string, run int) error {
	total := harness.Metrics{}
	stop := s.bed.WatchStore(nil)
	steps, err := s.query(url)
	stop(total)
	for name, seconds := range sorted(steps) {
		s.result.Add(harness.Point{Case: name, System: system}, run, harness.Metrics{"seconds": seconds})
		total["seconds"] += seconds
	}
	s.result.Add(harness.Point{Case: "all", System: system}, run, total)
	return err
}
