package model

import (
	"math"
	"reflect"
	"strings"
	"testing"
)

// forEachFloat calls do with the JSON key and the settable value of every floating-point field in
// v, including those in maps.
func forEachFloat(at string, v reflect.Value, do func(name string, figure reflect.Value)) {
	switch v.Kind() {
	case reflect.Float64:
		do(at, v)
	case reflect.Struct:
		for i := range v.NumField() {
			if key, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ","); key != "" {
				forEachFloat(strings.TrimPrefix(at+"."+key, "."), v.Field(i), do)
			}
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			row := reflect.New(v.Type().Elem()).Elem()
			row.Set(v.MapIndex(key))
			forEachFloat(at+`["`+key.String()+`"]`, row, func(name string, figure reflect.Value) {
				put := func() { v.SetMapIndex(key, row) }
				do(name, figure)
				put()
			})
		}
	}
}

// TestEveryParameterIsValidated checks that Check rejects negative, infinite, NaN and huge values
// for every parameter, and names the parameter. It finds new parameters by reflection.
func TestEveryParameterIsValidated(t *testing.T) {
	names := map[string]bool{}
	forEachFloat("", reflect.ValueOf(sample()).Elem(), func(name string, _ reflect.Value) { names[name] = true })
	if len(names) < 40 {
		t.Fatalf("found only %d parameters", len(names))
	}

	for name := range names {
		for _, bad := range []float64{-1, math.Inf(1), math.Inf(-1), math.NaN(), 1e13} {
			m := sample()
			forEachFloat("", reflect.ValueOf(m).Elem(), func(this string, figure reflect.Value) {
				if this == name {
					figure.SetFloat(bad)
				}
			})
			if err := m.Check(); err == nil || !strings.Contains(err.Error(), name+":") {
				t.Errorf("%s is %v: %v", name, bad, err)
			}
		}
	}

	if err := sample().Check(); err != nil {
		t.Errorf("the unmodified sample is invalid: %v", err)
	}
}
