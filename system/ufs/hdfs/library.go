package hdfs

import (
	"crypto/aes"
	"crypto/cipher"
	"reflect"
	"unsafe"

	"github.com/colinmarc/hdfs/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// This file has all uses of what the library does not export. Check them when its version changes.

// nameNodeConnection sends requests to the active NameNode.
type nameNodeConnection interface {
	Execute(method string, request, response proto.Message) error
}

// connectionOf returns the connection of c. The library's own methods lack a no-replace rename, a
// listing that starts after a name, millisecond timestamps, and the exclusion of DataNodes.
func connectionOf(c *hdfs.Client) nameNodeConnection {
	field := reflect.ValueOf(c).Elem().FieldByName("namenode")
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Interface().(nameNodeConnection)
}

//go:linkname wrapDatanodeDial github.com/colinmarc/hdfs/v2.(*Client).wrapDatanodeDial
func wrapDatanodeDial(c *hdfs.Client, dial dialFunc, token unsafe.Pointer) (dialFunc, error)

// withSASL returns dial, extended by the authentication and encryption that the cluster requires
// for the transfer of a block. token is the block's TokenProto.
func (c *client) withSASL(dial dialFunc, token protoreflect.Message) (dialFunc, error) {
	return wrapDatanodeDial(c.Client, dial, reflect.ValueOf(token.Interface()).UnsafePointer())
}

// cipherOf returns the cipher for the content of a new file, whose key the library has obtained
// from the KMS. It returns nil unless the file is in an encryption zone.
func cipherOf(file *hdfs.FileWriter) (cipher.Stream, error) {
	info := reflect.ValueOf(file).Elem().FieldByName("enc")
	if info.IsNil() {
		return nil, nil
	}

	block, err := aes.NewCipher(info.Elem().FieldByName("key").Bytes())
	if err != nil {
		return nil, err
	}
	return cipher.NewCTR(block, info.Elem().FieldByName("iv").Bytes()), nil
}

// fields are the fields of a message, by their names in Hadoop's .proto files. A value is a scalar,
// a message, the fields of a message, or a []any of those. A nil value leaves its field unset.
type fields map[protoreflect.Name]any

// newMessage returns a message of a type in the package hadoop.hdfs. It panics if there is no such
// type or field.
func newMessage(name string, values fields) protoreflect.Message {
	t, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("hadoop.hdfs." + name))
	if err != nil {
		panic(err)
	}

	m := t.New()
	values.setIn(m)
	return m
}

func (f fields) setIn(m protoreflect.Message) {
	for name, value := range f {
		descriptor := m.Descriptor().Fields().ByName(name)
		switch value := value.(type) {
		case nil:
		case fields:
			value.setIn(m.Mutable(descriptor).Message())
		case []any:
			for _, element := range value {
				m.Mutable(descriptor).List().Append(protoreflect.ValueOf(element))
			}
		default:
			m.Set(descriptor, protoreflect.ValueOf(value))
		}
	}
}

func field(m protoreflect.Message, name protoreflect.Name) protoreflect.Value {
	return m.Get(m.Descriptor().Fields().ByName(name))
}
