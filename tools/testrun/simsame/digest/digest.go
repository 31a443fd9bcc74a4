// SPDX-License-Identifier: Apache-2.0

package digest

import (
	"bytes"
	"fmt"
	"hash/crc64"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// The prefixes of the lines that this package prints, and the variable that asks for a line for each value.
const (
	BeginLine     = "digest: a world begins"
	SumLine       = "digest: sum "
	ValueLine     = "digest: value "
	TraceVariable = "PGQ_DIGEST_TRACE"
)

// The simulation has one goroutine, so these need no lock.
var (
	sum     uint64
	values  int
	text    []byte
	table   = crc64.MakeTable(crc64.ISO)
	fields  = map[reflect.Type][]reflect.StructField{}
	tracing = os.Getenv(TraceVariable) != ""
)

// Begin prints the sum of the previous world, and starts that of a new one.
func Begin() {
	End()
	fmt.Println(BeginLine)
}

// End prints the sum of the values since Begin, and their number.
func End() {
	if values > 0 {
		fmt.Printf("%s%016x %d\n", SumLine, sum, values)
	}
	sum, values = 0, 0
}

// Add adds the results of one call to the sum.
func Add(call string, results ...any) {
	text = append(text[:0], call...)
	for _, result := range results {
		text = Append(append(text, ' '), reflect.ValueOf(result))
	}
	sum = crc64.Update(sum, table, text)
	values++
	if tracing {
		fmt.Printf("%s%s\n", ValueLine, text)
	}
}

// Append writes a value on one line. The text depends only on what another package can see of it: not on addresses,
// unexported fields, the order of fields or of a map, or whether an empty slice is nil.
func Append(text []byte, v reflect.Value) []byte {
	switch {
	case !v.IsValid():
		return append(text, "nil"...)
	case v.CanInt():
		return strconv.AppendInt(text, v.Int(), 10)
	case v.CanUint():
		return strconv.AppendUint(text, v.Uint(), 10)
	case v.CanFloat():
		return strconv.AppendFloat(text, v.Float(), 'g', -1, 64)
	}
	switch v.Kind() {
	case reflect.Bool:
		return strconv.AppendBool(text, v.Bool())
	case reflect.String:
		return strconv.AppendQuote(text, v.String())
	case reflect.Pointer:
		return Append(text, v.Elem())
	case reflect.Interface:
		return appendInterface(text, v)
	case reflect.Slice, reflect.Array:
		text = append(text, '[')
		for i := range v.Len() {
			text = append(Append(text, v.Index(i)), ' ')
		}
		return append(text, ']')
	case reflect.Map:
		return appendMap(text, v)
	case reflect.Struct:
		return appendStruct(text, v)
	default:
		return append(text, v.Kind().String()...)
	}
}

func appendInterface(text []byte, v reflect.Value) []byte {
	if v.IsNil() {
		return append(text, "nil"...)
	}
	if err, ok := v.Interface().(error); ok {
		return strconv.AppendQuote(text, err.Error())
	}
	return Append(append(text, v.Elem().Type().Name()...), v.Elem())
}

func appendMap(text []byte, v reflect.Value) []byte {
	var entries [][]byte
	for key, value := range v.Seq2() {
		entries = append(entries, Append(append(Append(nil, key), ':'), value))
	}
	slices.SortFunc(entries, bytes.Compare)
	return fmt.Appendf(text, "%s", entries)
}

func appendStruct(text []byte, v reflect.Value) []byte {
	text = append(text, '{')
	for _, field := range exportedFields(v.Type()) {
		value := v.Field(field.Index[0])
		isEmptyList := (value.Kind() == reflect.Slice || value.Kind() == reflect.Map) && value.Len() == 0
		if isEmptyList || value.IsZero() {
			continue
		}
		text = append(append(text, field.Name...), ':')
		text = append(Append(text, value), ' ')
	}
	return append(text, '}')
}

func exportedFields(t reflect.Type) []reflect.StructField {
	list, known := fields[t]
	if known {
		return list
	}
	for field := range t.Fields() {
		if field.IsExported() {
			list = append(list, field)
		}
	}
	slices.SortFunc(list, func(a, b reflect.StructField) int { return strings.Compare(a.Name, b.Name) })
	fields[t] = list
	return list
}
