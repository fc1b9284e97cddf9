package checker

import (
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/linearizability/history"
)

type junitSuite struct {
	XMLName  xml.Name    `xml:"testsuite"`
	Name     string      `xml:"name,attr"`
	Tests    int         `xml:"tests,attr"`
	Failures int         `xml:"failures,attr"`
	Errors   int         `xml:"errors,attr"`
	Seconds  string      `xml:"time,attr"`
	Cases    []junitCase `xml:"testcase"`
}

type junitCase struct {
	Class   string        `xml:"classname,attr"`
	Name    string        `xml:"name,attr"`
	Failure *junitProblem `xml:"failure"`
	Error   *junitProblem `xml:"error"`
}

type junitProblem struct {
	Message string `xml:"message,attr"`
	Text    string `xml:",chardata"`
}

func (s *junitSuite) add(c junitCase) {
	s.Cases = append(s.Cases, c)
	s.Tests++
	if c.Failure != nil {
		s.Failures++
	}
	if c.Error != nil {
		s.Errors++
	}
}

// JUnit writes the report in the XML format that CI systems display. Each workload is a test case,
// which has a failure with the timelines of its violations, or an error if it is undecided. One
// more case has an error if runErr is not nil or an operation is untested.
func (r *Report) JUnit(to io.Writer, faults []*history.Fault, runErr error) error {
	suite := junitSuite{Name: "linearizability", Seconds: fmt.Sprintf("%.3f", r.Seconds+r.CheckSeconds)}
	for _, w := range r.Workloads {
		c := junitCase{Class: suite.Name, Name: w.Name}
		switch {
		case w.Verdict == Violation:
			var text strings.Builder
			for _, v := range r.Violations {
				if history.Workload(v.Subject) == w.Name {
					_ = v.Timeline(&text, faults, time.Second) // A strings.Builder cannot fail.
				}
			}
			c.Failure = &junitProblem{
				Message: fmt.Sprintf("%d of %d subjects are not linearizable", len(w.Illegal), w.Subjects),
				Text:    text.String(),
			}
		case len(w.Untested) > 0:
			c.Error = &junitProblem{Message: w.whyUntested()}
		case w.Verdict == Undecided:
			c.Error = &junitProblem{Message: fmt.Sprintf("%d of %d subjects are undecided", len(w.Undecided),
				w.Subjects)}
		}
		suite.add(c)
	}

	problems := slices.Clone(r.Untested)
	if runErr != nil {
		problems = append(problems, runErr.Error())
	}

	run := junitCase{Class: suite.Name, Name: "run"}
	if len(problems) > 0 {
		run.Error = &junitProblem{Message: strings.Join(problems, "; ")}
	}
	suite.add(run)

	text, err := xml.MarshalIndent(suite, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(to, "%s%s\n", xml.Header, text)
	return err
}
