// The bare loop that a drain is compared with. It reads pages, writes one record batch for each
// partition, and sends one Produce request for all of them, with acks=all and one request in flight.
// The records have the relay's eight headers. It has one broker, and no cursor, gaps, retries or
// producer id.
//
//	loop POSTGRES_URL KAFKA_ADDRESS TOPIC PARTITIONS
package main

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"io"
	"log"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const pageRows = 8192

var (
	be         = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func sized[T string | []byte](to []byte, value T) []byte {
	return append(binary.AppendVarint(to, int64(len(value))), value...)
}

// row is seq, id, key, payload and created_at, in binary form.
func record(to []byte, row [][]byte, topic string, offset int) []byte {
	var text [40]byte
	to = append(to, 0, 0)
	to = binary.AppendVarint(to, int64(offset))
	to = sized(sized(to, row[2]), row[3])
	to = binary.AppendVarint(to, 8)
	to = sized(sized(to, "ce_specversion"), "1.0")
	to = sized(sized(to, "ce_id"), append(hex.AppendEncode(text[:0], row[1]), "----"...))
	to = sized(sized(to, "ce_source"), "urn:outbox:00000000-0000-0000-0000-000000000000")
	to = sized(sized(to, "ce_type"), topic)
	created := time.UnixMicro(int64(be.Uint64(row[4])) + 946684800e6).UTC()
	to = sized(sized(to, "ce_time"), created.AppendFormat(text[:0], time.RFC3339Nano))
	to = sized(sized(to, "ce_partitionkey"), row[2])
	to = sized(sized(to, "ce_sequence"), strconv.AppendUint(text[:0], be.Uint64(row[0])+1e19, 10))
	return sized(sized(to, "content-type"), "application/json")
}

func request(to []byte, topic string, records [][]byte, counts []int) []byte {
	to = append(to, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 1, 0xff, 0xff)       // size, Produce v7, correlation id, no client id
	to = append(to, 0xff, 0xff, 0xff, 0xff, 0, 0, 0x75, 0x30, 0, 0, 0, 1) // no transaction, acks=all, 30 s, one topic
	to = append(be.AppendUint16(to, uint16(len(topic))), topic...)
	countAt, partitions, now := len(to), uint32(0), uint64(time.Now().UnixMilli())
	to = be.AppendUint32(to, 0)
	for partition, bytes := range records {
		if counts[partition] == 0 {
			continue
		}
		partitions++
		to = be.AppendUint32(be.AppendUint32(to, uint32(partition)), uint32(61+len(bytes)))
		to = be.AppendUint32(be.AppendUint64(to, 0), uint32(49+len(bytes)))
		to = append(to, 0xff, 0xff, 0xff, 0xff, 2, 0, 0, 0, 0)
		checked := len(to)
		to = be.AppendUint32(append(to, 0, 0), uint32(counts[partition]-1))
		to = be.AppendUint64(be.AppendUint64(to, now), now)
		to = be.AppendUint32(be.AppendUint16(be.AppendUint64(to, 1<<64-1), 0xffff), 0xffffffff)
		to = append(be.AppendUint32(to, uint32(counts[partition])), bytes...)
		be.PutUint32(to[checked-4:], crc32.Checksum(to[checked:], castagnoli))
	}
	be.PutUint32(to[countAt:], partitions)
	be.PutUint32(to, uint32(len(to)-4))
	return to
}

func send(kafka net.Conn, topic string, full <-chan []byte, empty chan<- []byte) {
	for bytes := range full {
		must(kafka.Write(bytes))
		empty <- bytes[:0]
		var size [4]byte
		must(io.ReadFull(kafka, size[:]))
		answer := make([]byte, be.Uint32(size[:]))
		must(io.ReadFull(kafka, answer))
		for rest := answer[14+len(topic):]; len(rest) >= 30; rest = rest[30:] {
			if code := be.Uint16(rest[4:]); code != 0 {
				log.Fatal("Kafka error ", code)
			}
		}
	}
}

func main() {
	ctx, topic, partitions := context.Background(), os.Args[3], must(strconv.Atoi(os.Args[4]))
	db := must(pgconn.Connect(ctx, os.Args[1]))
	full, empty := make(chan []byte, 1), make(chan []byte, 3)
	for range 3 {
		empty <- nil
	}
	go send(must(net.Dial("tcp", os.Args[2])), topic, full, empty)
	bounds := must(db.Exec(ctx, "select min(seq) - 1, max(seq) from outbox.message").ReadAll())[0].Rows[0]
	from, last := must(strconv.Atoi(string(bounds[0]))), must(strconv.Atoi(string(bounds[1])))
	must(db.Prepare(ctx, "page", "select seq, id, key, payload, created_at from outbox.message where seq > $1 and seq <= $2 order by seq", nil))
	records, counts := make([][]byte, partitions), make([]int, partitions)
	var one []byte
	for ; from < last; from += pageRows {
		for partition := range records {
			records[partition], counts[partition] = records[partition][:0], 0
		}
		rows := db.ExecPrepared(ctx, "page", [][]byte{[]byte(strconv.Itoa(from)), []byte(strconv.Itoa(from + pageRows))}, nil, []int16{1})
		for rows.NextRow() {
			partition := crc32.Checksum(rows.Values()[2], castagnoli) % uint32(partitions)
			one = record(one[:0], rows.Values(), topic, counts[partition])
			records[partition] = sized(records[partition], one)
			counts[partition]++
		}
		must(rows.Close())
		full <- request(<-empty, topic, records, counts)
	}
	// The benchmark reads this process's counters, and then ends it.
	time.Sleep(time.Hour)
}
