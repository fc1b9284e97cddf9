package job

import (
	"testing"

	"github.com/forebay/forebay/system/proto"
)

// TestMigrationStepNamesItsMounts checks that the final step of a pass admits only one change.
func TestMigrationStepNamesItsMounts(t *testing.T) {
	const catchUp, final = proto.MigrationPass_MIGRATION_PASS_CATCH_UP, proto.MigrationPass_MIGRATION_PASS_FINAL
	spec := &proto.JobSpec{
		Kind: Migrate, Paths: []string{"/old"}, Target: "/new", Migration: &proto.MigrationSpec{ReadOnly: true},
	}

	for _, test := range []struct {
		pass proto.MigrationPass
		op   *proto.ChangeMount
		want bool
	}{
		{catchUp, &proto.ChangeMount{Path: "/old"}, true},
		{catchUp, &proto.ChangeMount{Path: "/other"}, false},
		{catchUp, &proto.ChangeMount{Path: "/old", Swap: "/new"}, false},
		{final, &proto.ChangeMount{Path: "/new", Swap: "/old", ReadOnly: true}, true},
		{final, &proto.ChangeMount{Path: "/new", Swap: "/old"}, false},
		{final, &proto.ChangeMount{Path: "/other", Swap: "/old", ReadOnly: true}, false},
		{final, &proto.ChangeMount{Path: "/new", Swap: "/other", ReadOnly: true}, false},
		{final, &proto.ChangeMount{Path: "/old"}, false},
	} {
		if got := isStepOf(&proto.Job{Spec: spec, Pass: test.pass}, test.op); got != test.want {
			t.Errorf("in %v, %v is accepted: %v, want %v", test.pass, test.op, got, test.want)
		}
	}
}
