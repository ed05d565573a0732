// The search commands through the typed API of go-redis, in RESP2 and RESP3. The only argument is the server's port.
//
// That API has no highlights and no suggestions, and cannot read the replies of a cursor. These go through Do.
package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"math"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	patience    = time.Minute
	index       = "go-redis"
	prefix      = "go-redis:book:"
	suggestions = "go-redis:suggestions"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Output(2, err.Error())
		os.Exit(1)
	}
	return value
}

func equal[T any](got, want T) {
	if !reflect.DeepEqual(got, want) {
		log.Output(2, fmt.Sprintf("got %#v, want %#v", got, want))
		os.Exit(1)
	}
}

func vector(numbers ...float32) (bytes []byte) {
	for _, number := range numbers {
		bytes = binary.LittleEndian.AppendUint32(bytes, math.Float32bits(number))
	}
	return bytes
}

// The names of the books that match, oldest first.
func find(client *redis.Client, query string) (names []string) {
	options := &redis.FTSearchOptions{SortBy: []redis.FTSearchSortBy{{FieldName: "year", Asc: true}}}
	for _, book := range must(client.FTSearchWithArgs(ctx, index, query, options).Result()).Docs {
		names = append(names, strings.TrimPrefix(book.ID, prefix))
	}
	return names
}

// The values of one field in a raw reply of either protocol, in the order of its rows.
func valuesOf(reply any, field string) (values []any) {
	switch reply := reply.(type) {
	case map[any]any:
		if value, found := reply[field]; found {
			return []any{value}
		}
		return append(valuesOf(reply["results"], field), valuesOf(reply["extra_attributes"], field)...)
	case []any:
		for at, item := range reply {
			if item == field {
				return []any{reply[at+1]}
			}
			values = append(values, valuesOf(item, field)...)
		}
	}
	return values
}

func create(client *redis.Client) {
	graph := &redis.FTHNSWOptions{Type: "FLOAT32", Dim: 2, DistanceMetric: "L2"}
	must(client.FTCreate(ctx, index, &redis.FTCreateOptions{OnHash: true, Prefix: []any{prefix}},
		&redis.FieldSchema{FieldName: "title", FieldType: redis.SearchFieldTypeText},
		&redis.FieldSchema{FieldName: "genre", FieldType: redis.SearchFieldTypeTag},
		&redis.FieldSchema{FieldName: "year", FieldType: redis.SearchFieldTypeNumeric, Sortable: true},
		&redis.FieldSchema{FieldName: "place", FieldType: redis.SearchFieldTypeVector, VectorArgs: &redis.FTVectorArgs{HNSWOptions: graph}},
	).Result())
	write := func(name, title, genre string, year int, place []byte) {
		must(client.HSet(ctx, prefix+name, "title", title, "genre", genre, "year", year, "place", place).Result())
	}
	write("a", "Running rivers", "nature", 1990, vector(0, 0))
	write("b", "The quiet river", "novel", 2005, vector(1, 0))
	write("c", "Mountain gardens", "nature", 2020, vector(3, 4))
}

func checkInfo(client *redis.Client) {
	info := must(client.FTInfo(ctx, index).Result())
	equal(info.IndexName, index)
	equal(info.NumDocs, 3)
	equal(info.HashIndexingFailures, 0)
	equal(info.IndexDefinition.Prefixes, []string{prefix})
	var fields []string
	for _, field := range info.Attributes {
		fields = append(fields, field.Attribute+" "+field.Type)
	}
	equal(fields, []string{"title TEXT", "genre TAG", "year NUMERIC", "place VECTOR"})
	equal(info.Attributes[2].Sortable, true)
	equal(info.Attributes[3].Dim, 2)
}

func checkSearch(client *redis.Client) {
	equal(find(client, "river"), []string{"a", "b"})
	equal(find(client, "@genre:{nature}"), []string{"a", "c"})
	equal(find(client, "@genre:{nature} @year:[2000 +inf]"), []string{"c"})

	marked := must(client.Do(ctx, "FT.SEARCH", index, "quiet", "RETURN", 1, "title", "HIGHLIGHT", "TAGS", "[", "]").Result())
	equal(valuesOf(marked, "title"), []any{"The [quiet] river"})
}

func checkNearest(client *redis.Client) {
	nearest := must(client.FTSearchWithArgs(ctx, index, "*=>[KNN 2 @place $here AS distance]", &redis.FTSearchOptions{
		Params:         map[string]any{"here": vector(3, 3)},
		SortBy:         []redis.FTSearchSortBy{{FieldName: "distance", Asc: true}},
		Return:         []redis.FTSearchReturn{{FieldName: "distance"}},
		DialectVersion: 2,
	}).Result())
	var found []string
	for _, book := range nearest.Docs {
		found = append(found, book.ID+" "+book.Fields["distance"])
	}
	equal(found, []string{prefix + "c 1", prefix + "b 13"})
}

func checkAggregate(client *redis.Client) {
	count := redis.FTAggregateReducer{Reducer: redis.SearchCount, As: "books"}
	options := &redis.FTAggregateOptions{
		GroupBy: []redis.FTAggregateGroupBy{{Fields: []any{"@genre"}, Reduce: []redis.FTAggregateReducer{count}}},
		SortBy:  []redis.FTAggregateSortBy{{FieldName: "@genre", Asc: true}},
	}
	equal(must(client.FTAggregateWithArgs(ctx, index, "*", options).Result()).Rows, []redis.AggregateRow{
		{Fields: map[string]any{"genre": "nature", "books": "2"}},
		{Fields: map[string]any{"genre": "novel", "books": "1"}},
	})
}

// Two rows a page. A cursor of 0 ends the reading.
func checkCursor(client *redis.Client) {
	page := must(client.Do(ctx, "FT.AGGREGATE", index, "*", "SORTBY", 1, "@year", "WITHCURSOR", "COUNT", 2).Slice())
	equal(valuesOf(page[0], "year"), []any{"1990", "2005"})
	page = must(client.Do(ctx, "FT.CURSOR", "READ", index, page[1]).Slice())
	equal(valuesOf(page[0], "year"), []any{"2020"})
	equal(page[1], any(int64(0)))
}

// go-redis has no method for this command.
func checkProfile(client *redis.Client) {
	reply := must(client.Do(ctx, "FT.PROFILE", index, "AGGREGATE", "QUERY", "*", "SORTBY", 1, "@year").Result())
	parts, _ := reply.([]any)
	if named, isMap := reply.(map[any]any); isMap {
		parts = []any{named["Results"], named["Profile"]}
	}
	equal(valuesOf(parts[0], "year"), []any{"1990", "2005", "2020"})
	equal(valuesOf(valuesOf(valuesOf(parts[1], "Shards"), "Iterators profile"), "Counter"), []any{int64(3)})
}

func checkSpelling(client *redis.Client) {
	mistakes := must(client.FTSpellCheck(ctx, index, "quiat").Result())
	equal(len(mistakes), 1)
	equal(mistakes[0].Term, "quiat")
	equal(len(mistakes[0].Suggestions), 1)
	equal(mistakes[0].Suggestions[0].Suggestion, "quiet")
}

// The book is written after the synonyms, so the check need not wait for a new scan of the keys.
func checkSynonyms(client *redis.Client) {
	must(client.FTSynUpdate(ctx, index, "water", []any{"brook", "creek"}).Result())
	groups := map[string][]string{}
	for _, entry := range must(client.FTSynDump(ctx, index).Result()) {
		groups[entry.Term] = entry.Synonyms
	}
	equal(groups, map[string][]string{"brook": {"water"}, "creek": {"water"}})
	must(client.HSet(ctx, prefix+"d", "title", "A cold creek", "year", 2024).Result())
	equal(find(client, "brook"), []string{"d"})
}

func checkSuggestions(client *redis.Client) {
	equal(must(client.Do(ctx, "FT.SUGADD", suggestions, "river", 1).Int()), 1)
	equal(must(client.Do(ctx, "FT.SUGADD", suggestions, "rival", 5).Int()), 2)
	equal(must(client.Do(ctx, "FT.SUGGET", suggestions, "riv").StringSlice()), []string{"rival", "river"})
	must(client.Del(ctx, suggestions).Result())
}

// Libraries tell a missing index from other failures by these texts.
func checkDrop(client *redis.Client) {
	must(client.FTDropIndexWithArgs(ctx, index, &redis.FTDropIndexOptions{DeleteDocs: true}).Result())
	equal(must(client.Exists(ctx, prefix+"a").Result()), 0)
	equal(fmt.Sprint(client.FTInfo(ctx, index).Err()), "Unknown index name")
	equal(fmt.Sprint(client.FTSearch(ctx, index, "*").Err()), index+": no such index")
}

func main() {
	log.SetFlags(log.Lshortfile)
	if len(os.Args) != 2 {
		log.Fatal("the only argument is the server's port")
	}
	steps := []func(*redis.Client){
		create, checkInfo, checkSearch, checkNearest, checkAggregate, checkCursor, checkProfile, checkSpelling, checkSynonyms, checkSuggestions, checkDrop,
	}
	for _, protocol := range []int{2, 3} {
		client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Args[1], Protocol: protocol, ReadTimeout: patience, MaxRetries: -1})
		for _, step := range steps {
			step(client)
		}
		client.Close()
		fmt.Printf("RESP%d: ok\n", protocol)
	}
}
