package provider

import (
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
)

const (
	// A message begins with its length, the length of its headers, and a checksum of both.
	preludeBytes = 12
	// It ends with a checksum of all the rest.
	checksumBytes = 4
)

// valueBytes has the size of a header's value by its type. The two that are missing, bytes and text, give theirs in two bytes.
var valueBytes = map[byte]int{0: 0, 1: 0, 2: 1, 3: 2, 4: 4, 5: 8, 8: 8, 9: 16}

// frames cuts AWS's binary event stream (application/vnd.amazon.eventstream) into the JSON of its messages.
type frames struct {
	take    func(document []byte, event string, isError bool)
	message []byte // what has come of the present one, unless it is too large
	filled  int64  // the number of its bytes that have come
	length  int64  // its length once the prelude has told it, and otherwise 0
	isLost  bool   // a prelude was wrong, so the body is something else, such as a video, or is damaged
}

// isInMessage reports whether the bytes so far end inside a message.
func (f *frames) isInMessage() bool { return f.length > 0 && !f.isLost }

func (f *frames) feed(chunk []byte) {
	for len(chunk) > 0 && !f.isLost {
		wanted := max(f.length, preludeBytes)
		size := min(wanted-f.filled, int64(len(chunk)))
		if wanted <= frameBytesMax {
			f.message = append(f.message, chunk[:size]...)
		}
		chunk, f.filled = chunk[size:], f.filled+size
		switch {
		case f.filled < wanted:
		case f.length == 0:
			f.length = f.wordAt(0)
			f.isLost = f.wordAt(8) != int64(crc32.ChecksumIEEE(f.message[:8])) || f.length < preludeBytes+f.wordAt(4)+checksumBytes
		default:
			if f.length <= frameBytesMax {
				f.read()
			}
			f.message, f.filled, f.length = f.message[:0], 0, 0
		}
	}
}

func (f *frames) wordAt(at int) int64 { return int64(binary.BigEndian.Uint32(f.message[at:])) }

func (f *frames) read() {
	payloadAt := preludeBytes + f.wordAt(4)
	headers, payload := textHeadersOf(f.message[preludeBytes:payloadAt]), f.message[payloadAt:f.length-checksumBytes]
	kind, isError := headers[":exception-type"]
	if !isError {
		kind, isError = headers[":error-code"]
	}
	if isError {
		told := struct{ Message string }{headers[":error-message"]}
		_ = json.Unmarshal(payload, &told)
		f.take([]byte(`{"type":`+encoded(kind)+`,"message":`+encoded(told.Message)+`}`), "", true)
		return
	}
	// Bedrock's invoke-with-response-stream has each of the model's own events in base64.
	var wrapper struct{ Bytes []byte }
	if json.Unmarshal(payload, &wrapper) == nil && wrapper.Bytes != nil {
		payload = wrapper.Bytes
	}
	f.take(payload, headers[":event-type"], false)
}

func textHeadersOf(rest []byte) map[string]string {
	next := func(size int) (part []byte) {
		size = min(size, len(rest))
		part, rest = rest[:size], rest[size:]
		return part
	}
	number := func(size int) (value int) {
		for _, digit := range next(size) {
			value = value<<8 | int(digit)
		}
		return value
	}
	headers := map[string]string{}
	for len(rest) > 0 {
		name := next(number(1))
		kind := byte(number(1))
		size, isFixed := valueBytes[kind]
		if !isFixed {
			size = number(2)
		}
		if value := next(size); kind == 7 {
			headers[string(name)] = string(value)
		}
	}
	return headers
}
