package hdfs

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
)

// maxAbandonedBlocks limits how often one call starts a block again on other DataNodes.
const maxAbandonedBlocks = 8

// upload writes the blocks of a new file, as Hadoop's DataStreamer does. The library's writer
// cannot exclude a DataNode, and cannot continue after an error.
//
// A DataNode that fails is left out of the block's pipeline. If none of the block's data has left
// the caller's buffer, the block is instead abandoned and started again with all its replicas.
//
// Every step can be repeated, even if the NameNode has applied it and its reply was lost. So after
// an Unavailable error the caller can repeat the call with the same arguments. An upload is not
// safe for concurrent use.
type upload struct {
	s         *Store
	name      string
	fileID    uint64
	holder    string // the name of the client that holds the file's lease
	blockSize int64

	last     *block // the last block that the DataNodes have finalized, or nil
	current  *block // the block that is being written, or nil
	finished int64  // the length of the file up to the end of last
}

// block is a block of an upload.
type block struct {
	poolID    string
	id, stamp uint64 // The generation stamp changes with each recovery of the pipeline.
	token     protoreflect.Message
	length    int64 // acknowledged by all replicas

	replicas []replica // without those that have failed
	failure  error     // why a replica was last dropped, or the pipeline could not be created
	created  bool      // the replicas exist, so a new pipeline is a recovery
	closing  bool      // the replicas may have been finalized
	pipeline *pipeline // nil if there is no connection
	// reconnected is set from an ambiguous failure until the next acknowledgment.
	reconnected bool
}

// extended returns b as an ExtendedBlockProto with the given generation stamp.
func (b *block) extended(stamp uint64) fields {
	return fields{"poolId": b.poolID, "blockId": b.id, "generationStamp": stamp, "numBytes": uint64(b.length)}
}

func (b *block) disconnect() {
	if b.pipeline != nil {
		b.pipeline.close()
		b.pipeline = nil
	}
}

// lastBlock returns the value for a request's field that names the last finalized block.
func (u *upload) lastBlock() any {
	if u.last == nil {
		return nil
	}
	return u.last.extended(u.last.stamp)
}

// write sends data, which begins at the given offset of the file. If end is set, it also finalizes
// the last block. Otherwise the length of data must be a multiple of chunkBytes.
func (u *upload) write(ctx context.Context, offset int64, data []byte, end bool) error {
	var failed []dataNode // during this call
	for abandoned := 0; ; {
		b := u.current
		remaining := offset + int64(len(data)) - u.finished // in this block and later ones

		var err error
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case b == nil && remaining == 0:
			return nil
		case b == nil:
			err = u.addBlock(ctx, failed)
		case b.failure != nil && u.finished >= offset && abandoned == maxAbandonedBlocks:
			return b.failure
		case b.failure != nil && u.finished >= offset:
			abandoned++
			err = u.abandonBlock()
		case len(b.replicas) == 0:
			return dfs.Errorf(dfs.DataLost, "", "", "all DataNodes that had the file's last block have failed, "+
				"so write the file again: %v", b.failure)
		case b.length < min(remaining, u.blockSize):
			begin := u.finished + b.length - offset
			err = u.sendData(ctx, data[begin:begin+min(remaining, u.blockSize)-b.length])
		case b.length == u.blockSize || end:
			err = u.finishBlock(ctx)
		default:
			return nil
		}

		var failure *dataNodeError
		if !errors.As(err, &failure) {
			if err != nil {
				return err
			}
			continue
		}

		b.disconnect()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if u.dropReplica(failure) {
			failed = append(failed, failure.node)
		}
	}
}

// dropReplica removes the replica on a failed DataNode from the current block, and reports whether
// it did. After an ambiguous failure it first lets a new connection show which DataNode is at
// fault.
func (u *upload) dropReplica(failure *dataNodeError) bool {
	b := u.current
	if failure.ambiguous && !b.reconnected {
		b.reconnected = true
		return false
	}

	u.s.failed.add(failure.node)
	b.failure = failure
	b.replicas = slices.DeleteFunc(b.replicas, func(r replica) bool { return r.address() == failure.node.address() })
	return true
}

// addBlock makes a new block the current one. It avoids the DataNodes that the store knows to have
// failed, unless there are no others. It never uses those in failed.
func (u *upload) addBlock(ctx context.Context, failed []dataNode) error {
	known := u.s.failed.all()
	located, err := u.allocate(ctx, slices.Concat(known, failed))
	if isNoDataNode(err) && len(known) > 0 {
		located, err = u.allocate(ctx, failed)
	}

	if isNoDataNode(err) && len(failed) > 0 {
		var addresses []string
		for _, d := range failed {
			addresses = append(addresses, d.address())
		}
		return dfs.Errorf(dfs.Unavailable, "", "", "the DataNodes %s have failed, and the NameNode offers no others: "+
			"check that they are running and that this machine can reach them", strings.Join(addresses, ", "))
	} else if err != nil {
		return err
	}

	id := field(located, "b").Message()
	b := &block{
		poolID: field(id, "poolId").String(), id: field(id, "blockId").Uint(),
		stamp: field(id, "generationStamp").Uint(), token: field(located, "blockToken").Message(),
	}

	nodes := u.s.dataNodesOf(located)
	ids := field(located, "storageIDs").List()
	types := field(located, "storageTypes").List()
	if len(nodes) == 0 || ids.Len() != len(nodes) || types.Len() != len(nodes) {
		return dfs.Errorf(dfs.UnderStore, "", "", "the NameNode named no storage for a new block: see its log")
	}

	for i, d := range nodes {
		b.replicas = append(b.replicas, replica{d, ids.Get(i).String(), types.Get(i).Enum()})
	}
	u.current = b
	return nil
}

// allocate asks the NameNode for a block, and returns its LocatedBlockProto.
func (u *upload) allocate(ctx context.Context, exclude []dataNode) (protoreflect.Message, error) {
	var excluded []any
	for _, d := range exclude {
		excluded = append(excluded, d.info)
	}

	var response protoreflect.Message
	err := u.awaitReplication(ctx, func(c *client) (done bool, err error) {
		response, err = c.call("addBlock", "AddBlock", fields{
			"src": u.name, "fileId": u.fileID, "clientName": u.holder, "previous": u.lastBlock(),
			"excludeNodes": excluded,
		})
		if isException(err, "NotReplicatedYetException") {
			return false, nil
		}
		return true, err
	})
	if err != nil {
		return nil, err
	}
	return field(response, "block").Message(), nil
}

// abandonBlock removes the current block from the file.
func (u *upload) abandonBlock() error {
	b := u.current
	_, err := u.s.pool.call("abandonBlock", "AbandonBlock",
		fields{"b": b.extended(b.stamp), "src": u.name, "fileId": u.fileID, "holder": u.holder})
	if err == nil {
		u.current = nil
	}
	return err
}

// sendData appends data to the current block.
func (u *upload) sendData(ctx context.Context, data []byte) error {
	b := u.current
	if err := u.connect(ctx); err != nil {
		return err
	}
	if err := b.pipeline.write(ctx, b.length, data); err != nil {
		return err
	}

	b.length += int64(len(data))
	b.reconnected = false
	return nil
}

// finishBlock makes the DataNodes finalize the current block.
func (u *upload) finishBlock(ctx context.Context) error {
	b := u.current
	if err := u.connect(ctx); err != nil {
		return err
	}

	if !b.closing { // Otherwise the recovery of the pipeline has finalized the block.
		b.closing = true
		if err := b.pipeline.finish(ctx, b.length); err != nil {
			return err
		}
	}

	b.disconnect()
	u.finished += b.length
	u.last = b
	u.current = nil
	return nil
}

// connect gives the current block a pipeline, unless it has one that is still usable.
func (u *upload) connect(ctx context.Context) error {
	b := u.current
	if b.pipeline != nil && time.Since(b.pipeline.lastUsed) < u.s.dataNodeTimeout/2 {
		return nil
	}
	b.disconnect() // The DataNodes give up on an idle pipeline, and would blame each other.

	if b.created {
		return u.recoverPipeline(ctx)
	}

	err := u.openPipeline(ctx, stageCreate, 0)
	b.created = err == nil
	if ctx.Err() != nil && err != nil {
		b.failure = err // Some replicas may exist, so the block must be abandoned.
	}
	return err
}

// recoverPipeline connects to the remaining replicas of the current block. A new generation stamp
// invalidates the others.
func (u *upload) recoverPipeline(ctx context.Context) error {
	b := u.current
	response, err := u.s.pool.call("updateBlockForPipeline", "UpdateBlockForPipeline",
		fields{"block": b.extended(b.stamp), "clientName": u.holder})
	if err != nil {
		return err
	}

	located := field(response, "block").Message()
	stamp := field(field(located, "b").Message(), "generationStamp").Uint()
	b.token = field(located, "blockToken").Message()

	stage := stageStreamingRecovery
	if b.closing {
		stage = stageCloseRecovery
	}
	if err := u.openPipeline(ctx, stage, stamp); err != nil {
		return err
	}

	var nodes, storageIDs []any
	for _, r := range b.replicas {
		nodes = append(nodes, field(r.info, "id").Message())
		storageIDs = append(storageIDs, r.storageID)
	}

	_, err = u.s.pool.call("updatePipeline", "UpdatePipeline", fields{
		"clientName": u.holder, "oldBlock": b.extended(b.stamp), "newBlock": b.extended(stamp),
		"newNodes": nodes, "storageIDs": storageIDs,
	})
	if err != nil {
		b.disconnect()
		return err
	}

	b.stamp = stamp
	return nil
}

// openPipeline connects to the replicas of the current block. A recovery gives them newStamp.
func (u *upload) openPipeline(ctx context.Context, stage protoreflect.EnumNumber, newStamp uint64) error {
	b := u.current
	dial := dialWithTimeout(u.s.dataNodeTimeout + time.Duration(len(b.replicas))*timeoutPerDataNode)
	err := u.s.pool.use(func(c *client) (err error) {
		dial, err = c.withSASL(dial, b.token)
		return err
	})
	if err != nil {
		return err
	}

	b.pipeline, err = openPipeline(ctx, dial, b.replicas, fields{
		"header": fields{
			"baseHeader": fields{"block": b.extended(b.stamp), "token": b.token}, "clientName": u.holder,
		},
		"stage": stage, "latestGenerationStamp": newStamp,
		"minBytesRcvd": uint64(b.length), "maxBytesRcvd": uint64(u.blockSize),
	})
	return err
}

// complete closes the file, whose blocks must be finalized.
func (u *upload) complete(ctx context.Context) error {
	return u.awaitReplication(ctx, func(c *client) (bool, error) {
		response, err := c.call("complete", "Complete",
			fields{"src": u.name, "fileId": u.fileID, "clientName": u.holder, "last": u.lastBlock()})
		return field(response, "result").Bool(), err
	})
}

var replicationBackoff = flow.Backoff{Base: 2 * time.Millisecond, Max: 500 * time.Millisecond}

// awaitReplication repeats a request that is not done until the DataNodes have reported the file's
// blocks to the NameNode.
func (u *upload) awaitReplication(ctx context.Context, request func(*client) (done bool, err error)) error {
	limit := time.Now().Add(ioTimeout)
	for attempt := 1; time.Now().Before(limit); attempt++ {
		var done bool
		err := u.s.pool.use(func(c *client) (err error) {
			done, err = request(c)
			return err
		})
		if done || err != nil {
			return err
		}

		if err := replicationBackoff.Wait(ctx, u.s.h, attempt); err != nil {
			return err
		}
	}

	return dfs.Errorf(dfs.Unavailable, "", "",
		"the DataNodes have not reported the file's blocks to the NameNode: check their logs")
}

// close closes the connection to the DataNodes, if there is one.
func (u *upload) close() {
	if u.current != nil {
		u.current.disconnect()
	}
}
