package weir

import (
	"bytes"
	"encoding/json"
	"fmt"
	"mime/multipart"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir.invalid/weir/internal/provider"
)

// usageRow is one of the responses that all clients share.
type usageRow struct {
	Name, Provider, Path, Model, Body, Prices, Estimated string
	Status                                               int
	Headers                                              map[string]string
	ContentType                                          string `json:"content_type"`
	Bytes                                                []byte `json:"body_base64"`
	Forwarded                                            map[string]any
	UsesStatedCost                                       bool  `json:"use_stated_cost"`
	PicoUSD                                              int64 `json:"pico_usd"`

	own string // the name of its tenant, and of the deployment that has its prices
}

func usageRows(t *testing.T) (rows []usageRow) {
	text, err := os.ReadFile("../conformance/usage.jsonl")
	succeeds(t, err)
	for line := range bytes.Lines(text) {
		var row usageRow
		succeeds(t, json.Unmarshal(line, &row))
		row.Body += string(row.Bytes)
		row.own = fmt.Sprintf("row%d-%s", len(rows), row.Model)
		rows = append(rows, row)
	}
	return rows
}

// request names the model where the row's API has it.
func (row usageRow) request() (url, body string) {
	url = "https://" + row.Provider + regexp.MustCompile("(/models?/)"+row.Model).ReplaceAllString(row.Path, "${1}"+row.own)
	switch {
	case strings.Contains(url, row.own):
		return url, `{"input": "Hello"}`
	case strings.HasSuffix(url, "/ocr"):
		return url, fmt.Sprintf(`{"model": %q, "document": {"document_url": "a.pdf"}}`, row.own)
	case strings.HasSuffix(url, "/v1/chat"):
		return url, fmt.Sprintf(`{"model": %q, "message": "Hello"}`, row.own)
	case !strings.Contains(url, "/audio/"):
		return url, fmt.Sprintf(`{"model": %q, "input": "Hello"}`, row.own)
	}
	var content strings.Builder
	form := multipart.NewWriter(&content)
	file, _ := form.CreateFormFile("file", "a.mp3")
	file.Write([]byte("sound"))
	form.WriteField("model", row.own)
	form.Close()
	return url, content.String()
}

func (row usageRow) response() *http.Response {
	response := answering(row.Body)()
	response.StatusCode = row.Status
	response.Header.Set("Content-Type", row.ContentType)
	for name, value := range row.Headers {
		response.Header.Set(name, value)
	}
	return response
}

func TestEachResponseForwardsItsPartsInChunksOfAnySize(t *testing.T) {
	for _, row := range usageRows(t) {
		for _, size := range []int{1, 7, len(row.Body)} {
			scanner := provider.NewResponse("POST", row.Path, row.Status, nil, 0)
			for chunk := range slices.Chunk([]byte(row.Body), size) {
				scanner.Feed(chunk)
			}
			var found map[string]any
			text, _ := json.Marshal(scanner.Finish(true))
			succeeds(t, json.Unmarshal(text, &found))
			for _, parts := range []map[string]any{found, row.Forwarded} {
				for _, name := range []string{"usage", "error"} {
					if text, isText := parts[name].(string); isText {
						var value any
						succeeds(t, json.Unmarshal([]byte(text), &value))
						parts[name] = value
					}
				}
			}
			for _, name := range []string{"usage", "error", "service_tier", "output_bytes", "background"} {
				same(t, []any{row.Name, found[name]}, []any{row.Name, row.Forwarded[name]})
			}
		}
	}
}

func TestEachResponseIsBookedAtItsAmount(t *testing.T) {
	t.Parallel()
	for _, it := range []struct{ isGated, usesStatedCost bool }{{true, true}, {true, false}, {false, true}, {false, false}} {
		t.Run(fmt.Sprintf("%+v", it), func(t *testing.T) {
			t.Parallel()
			rows := slices.DeleteFunc(usageRows(t), func(row usageRow) bool { return row.UsesStatedCost != it.usesStatedCost })
			policy := fmt.Sprintf("provider = \"any\"\nuse_stated_cost = %v\n%s\n", it.usesStatedCost, budget)
			for _, row := range rows {
				policy += fmt.Sprintf("prices.model.%s = %s\n", row.own, row.Prices)
			}
			r, ungated := newRig(t, policy, Options{UngatedAfter: soon}), 0
			if !it.isGated {
				r.cutOff()
				ungated = len(rows)
			}
			for _, row := range rows {
				url, body := row.request()
				read(r.post(t.Context(), r.gateTo(row.response, Terms{Tenant: row.own}), url, body))
			}
			r.mend()
			ledger := r.ledger()
			same(t, r.Stats().Ungated, int64(ungated))
			for _, row := range rows {
				got, want := ledger[row.own], booked{0, row.PicoUSD}
				switch row.Estimated {
				case "":
					want = booked{row.PicoUSD, 0}
				case "default_price":
				default:
					// The row has only the known part, to which the cluster adds its estimate.
					want[1] = max(row.PicoUSD, got[1], 1)
				}
				if got != want {
					t.Errorf("%s: got %v, want %v", row.Name, got, want)
				}
			}
		})
	}
}
