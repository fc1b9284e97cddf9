package hdfs

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// These constants are from Hadoop's DataTransferProtocol.
const (
	dataTransferVersion = 28
	opWriteBlock        = 80

	chunkBytes  = 512 // the unit of checksums
	packetBytes = 64 << 10

	statusSuccess  protoreflect.EnumNumber = 0
	checksumCRC32C protoreflect.EnumNumber = 2

	stageStreamingRecovery protoreflect.EnumNumber = 3
	stageCloseRecovery     protoreflect.EnumNumber = 5
	stageCreate            protoreflect.EnumNumber = 6
)

// timeoutPerDataNode is added to the timeout of a pipeline for each of its DataNodes. They do the
// same, so the one just before a hung DataNode is the first to give up, and reports it.
const timeoutPerDataNode = 5 * time.Second

// lastAckTimeout limits the wait for the acknowledgment that explains a failed write.
const lastAckTimeout = time.Second

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// replica is the place of one copy of a block.
type replica struct {
	dataNode
	storageID   string
	storageType protoreflect.EnumNumber
}

// dataNodeError is the failure of one DataNode of a pipeline.
type dataNodeError struct {
	node dataNode
	err  error
	// ambiguous is set if an established connection broke, which the network or any DataNode of the
	// pipeline may have caused.
	ambiguous bool
}

func (e *dataNodeError) Error() string {
	return fmt.Sprintf("the DataNode %s: %v", e.node.address(), e.err)
}

// pipeline is a connection to the first of the DataNodes that receive a block. Each DataNode
// forwards the data to the next one. After an error, which is a *dataNodeError, a pipeline can only
// be closed.
type pipeline struct {
	replicas []replica
	conn     net.Conn
	replies  *bufio.Reader
	packet   []byte // reused
	// sent and acknowledged count packets.
	sent, acknowledged int64
	lastUsed           time.Time
}

// openPipeline connects to the DataNodes. request has the fields of an OpWriteBlockProto, except
// those that describe the replicas and the checksums.
func openPipeline(ctx context.Context, dial dialFunc, replicas []replica, request fields) (*pipeline, error) {
	var targets, storageTypes, storageIDs []any
	for _, r := range replicas[1:] {
		targets = append(targets, r.info)
		storageTypes = append(storageTypes, r.storageType)
		storageIDs = append(storageIDs, r.storageID)
	}

	op := newMessage("OpWriteBlockProto", request)
	fields{
		"pipelineSize": uint32(len(replicas)), "storageType": replicas[0].storageType,
		"storageId": replicas[0].storageID,
		"targets":   targets, "targetStorageTypes": storageTypes, "targetStorageIds": storageIDs,
		"requestedChecksum": fields{"type": checksumCRC32C, "bytesPerChecksum": uint32(chunkBytes)},
	}.setIn(op)

	conn, err := dial(ctx, "tcp", replicas[0].address())
	if err != nil {
		return nil, &dataNodeError{node: replicas[0].dataNode, err: err}
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	p := &pipeline{replicas: replicas, conn: conn, replies: bufio.NewReader(conn), lastUsed: time.Now()}
	if err := p.handshake(op); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

func (p *pipeline) handshake(op protoreflect.Message) error {
	request := bufio.NewWriter(p.conn)
	_, _ = request.Write([]byte{0, dataTransferVersion, opWriteBlock}) // Flush reports errors.
	_, err := protodelim.MarshalTo(request, op.Interface())
	if err == nil {
		err = request.Flush()
	}

	response := newMessage("BlockOpResponseProto", nil)
	if err == nil {
		err = protodelim.UnmarshalFrom(p.replies, response.Interface())
	}
	if err != nil {
		return &dataNodeError{node: p.replicas[0].dataNode, err: err}
	}

	status := field(response, "status").Enum()
	if status == statusSuccess {
		return nil
	}

	badLink := field(response, "firstBadLink").String()
	failed := slices.IndexFunc(p.replicas, func(r replica) bool { return r.hasAddress(badLink) })
	return &dataNodeError{node: p.replicas[max(failed, 0)].dataNode, err: statusError(status)}
}

func statusError(status protoreflect.EnumNumber) error {
	response := newMessage("BlockOpResponseProto", nil).Descriptor()
	if known := response.Fields().ByName("status").Enum().Values().ByNumber(status); known != nil {
		return fmt.Errorf("the write ended with the status %s", known.Name())
	}
	return fmt.Errorf("the write ended with the status %d", status)
}

// write sends data for an offset of the block, which must be a multiple of chunkBytes, and waits
// until all DataNodes have acknowledged it. The acknowledgments of maxBufferedBytes fit into the
// socket's buffer, so they need not be read while the data is sent.
func (p *pipeline) write(ctx context.Context, offset int64, data []byte) error {
	defer context.AfterFunc(ctx, p.close)()

	for part := range slices.Chunk(data, packetBytes) {
		if err := p.sendPacket(offset, part); err != nil {
			return err
		}
		offset += int64(len(part))
	}
	return p.awaitAcknowledgments()
}

// finish makes the DataNodes finalize the block, whose data they have acknowledged.
func (p *pipeline) finish(ctx context.Context, length int64) error {
	defer context.AfterFunc(ctx, p.close)()

	if err := p.sendPacket(length, nil); err != nil {
		return err
	}
	return p.awaitAcknowledgments()
}

// sendPacket sends one packet. An empty one ends the block.
func (p *pipeline) sendPacket(offset int64, data []byte) error {
	header, err := proto.Marshal(newMessage("PacketHeaderProto", fields{
		"offsetInBlock": offset, "seqno": p.sent, "lastPacketInBlock": len(data) == 0, "dataLen": int32(len(data)),
	}).Interface())
	if err != nil {
		panic(err) // All required fields are set.
	}

	const lengthBytes = 4 // The length counts itself, but not the header.
	checksumBytes := crc32.Size * ((len(data) + chunkBytes - 1) / chunkBytes)
	p.packet = binary.BigEndian.AppendUint32(p.packet[:0], uint32(lengthBytes+checksumBytes+len(data)))
	p.packet = binary.BigEndian.AppendUint16(p.packet, uint16(len(header)))
	p.packet = append(p.packet, header...)
	for chunk := range slices.Chunk(data, chunkBytes) {
		p.packet = binary.BigEndian.AppendUint32(p.packet, crc32.Checksum(chunk, castagnoli))
	}
	p.packet = append(p.packet, data...)

	p.sent++
	if _, err := p.conn.Write(p.packet); err != nil {
		// The first DataNode may have stopped reading because a later one has failed.
		_ = p.conn.SetDeadline(time.Now().Add(lastAckTimeout))
		if explanation := p.awaitAcknowledgments(); explanation != nil {
			return explanation
		}
		return p.broken(err)
	}
	return nil
}

func (p *pipeline) awaitAcknowledgments() error {
	ack := newMessage("PipelineAckProto", nil)
	for p.acknowledged < p.sent {
		if err := protodelim.UnmarshalFrom(p.replies, ack.Interface()); err != nil {
			return p.broken(err)
		}

		replies := field(ack, "reply").List()
		for i := min(replies.Len(), len(p.replicas)) - 1; i >= 0; i-- {
			if status := replies.Get(i).Enum(); status != statusSuccess {
				return &dataNodeError{node: p.replicas[i].dataNode, err: statusError(status)}
			}
		}

		if got := field(ack, "seqno").Int(); got != p.acknowledged || replies.Len() != len(p.replicas) {
			return p.broken(fmt.Errorf("%d replicas acknowledged the packet %d, but %d should have acknowledged %d",
				replies.Len(), got, len(p.replicas), p.acknowledged))
		}
		p.acknowledged++
	}

	p.lastUsed = time.Now()
	return nil
}

// broken returns the error for a failure of the connection.
func (p *pipeline) broken(err error) error {
	return &dataNodeError{node: p.replicas[0].dataNode, err: err, ambiguous: !errors.Is(err, os.ErrDeadlineExceeded)}
}

func (p *pipeline) close() {
	_ = p.conn.Close() // Only acknowledgments show what was written.
}
