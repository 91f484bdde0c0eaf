package authmesh

import (
	"encoding/json"
	"reflect"
	"testing"
)

const usualAcceptance = `{"active":true,"claims":{"aud":["orders-api"],"exp":1798719537,"iat":1798712327,` +
	`"iss":"https://login.example.com","jti":"3f2a6c1e-000000000001","scope":"orders:read","sub":"alice"},` +
	`"named":{"tenant":"acme"},"names":["N2vysLTOymUQ3zqgF6CiBA","Q0pn5wUFIrrvz8PvW54MPQ","JY1KWMNCJYy6NXdtxmzDEA"],` +
	`"iat":1798712327,"key":"Csz_qZYkTvazWzPkFqmN1dEcC-v3afywbnvQnqFaQtQ","ttl_ms":60000,` +
	`"tag":"JIYyXoIIuSjUbay-k7Uzmw","tag_ttl_ms":7199000,"expires_in_ms":7198000,"leeway_ms":30000,` +
	`"stale":false,"blind":false}`

func TestTheUsualAcceptanceTakesTheFastPath(t *testing.T) {
	expectEqual(t, "parsed", new(responseBody).parseAcceptance([]byte(usualAcceptance)), true)
}

func FuzzResponsesAgreeWithTheStandardLibrary(f *testing.F) {
	f.Add([]byte(usualAcceptance))
	for _, member := range []string{
		`"key":"`, `"ACTIVE":false`, `"active":null`, `"stale":1`, `"key":7`, `"tag":"a","tag":null`, `"iat":"1"`,
		`"ttl_ms":1e999`, `"claims":[]`, `"claims":{},"claims":null`, `"names":[]`, `"names":[","]`,
		`"names":["a",1,"b"]`, `"names":["a", "b"]`, `"names":["a",",","b"]`, `"names":["\u0061"]`,
		"\"names\":[\"\xff\"]",
	} {
		f.Add([]byte(`{"active":true,` + member + `}`))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var want responseBody
		if json.Unmarshal(body, &want) != nil {
			want = responseBody{}
		}
		var got response
		got.parse(200, body)
		if !reflect.DeepEqual(got.responseBody, want) {
			t.Errorf("got %+v, want %+v", got.responseBody, want)
		}
	})
}

func BenchmarkParseAcceptance(b *testing.B) {
	body := []byte(usualAcceptance)
	b.ReportAllocs()
	for b.Loop() {
		new(response).parse(200, body)
	}
}
