// One net/http service with several ways to check a token. The Host header selects one.
package main

import (
	"context"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"log"
	"math/big"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"authmesh.invalid/authmesh"
	"github.com/golang-jwt/jwt/v5"
	"github.com/redis/go-redis/v9"
)

const ttl = time.Hour

type claimsKey struct{}

type cacheEntry struct {
	claims   jwt.Claims
	deadline time.Time
}

type ownClaims struct {
	jwt.RegisteredClaims
	TokenType string `json:"token_type"`
}

var (
	key        = readKey()
	parser     = jwt.NewParser(jwt.WithIssuer(os.Getenv("ISSUER")), jwt.WithAudience("orders-api"))
	localCache sync.Map

	secret      = []byte(os.Getenv("JWT_SECRET"))
	hs256Parser = jwt.NewParser(jwt.WithValidMethods([]string{"HS256"}))
	sharedCache = redis.NewClient(must(redis.ParseURL(os.Getenv("REDIS_URL"))))

	nodeTransport = &http.Transport{MaxIdleConnsPerHost: 32, DisableCompression: true}
	nodeURL       = os.Getenv("AUTHMESH_URL") + "/follow/verify"
	nodeHeader    = http.Header{
		"Authorization": {"Basic " + base64.StdEncoding.EncodeToString([]byte("orders-api:"+os.Getenv("AUTHMESH_SECRET")))},
		"Content-Type":  {"application/json"},
	}
)

func main() {
	orders := http.NewServeMux()
	orders.HandleFunc("GET /orders", func(w http.ResponseWriter, _ *http.Request) {
		sendJSON(w, map[string][]string{"orders": {}})
	})
	hit := authmesh.RequireToken(newMesh(0))(orders)
	miss := authmesh.RequireToken(newMesh(1))(orders)
	unusedMesh := newMesh(0)
	variants := map[string]http.Handler{
		"none":        orders,
		"library":     protect(orders, verify),
		"local":       protect(orders, verifyWithLocalCache),
		"redis":       protect(orders, verifyWithRedis),
		"hs256":       protect(orders, verifyHS256),
		"denylist":    protect(orders, verifyWithDenylist),
		"call":        protect(orders, callNode),
		"hit":         hit,
		"miss":        miss,
		"recipe-hit":  protect(hit, verifyHS256),
		"recipe-miss": protect(miss, verifyHS256),
		"fill":        authmesh.RequireToken(unusedMesh)(orders),
		"heap": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			var stats runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&stats)
			sendJSON(w, map[string]any{"bytes": stats.HeapAlloc, "cached": unusedMesh.Status().Cached})
		}),
	}
	byHost := func(w http.ResponseWriter, r *http.Request) { variants[r.Host].ServeHTTP(w, r) }
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), http.HandlerFunc(byHost)))
}

func newMesh(cacheSize int) *authmesh.Mesh {
	return must(authmesh.Follow(authmesh.Config{
		Nodes:     []string{os.Getenv("AUTHMESH_URL")},
		Client:    "orders-api",
		Secret:    os.Getenv("AUTHMESH_SECRET"),
		CacheSize: cacheSize,
	}))
}

func readKey() *rsa.PublicKey {
	var jwk struct{ N, E string }
	if err := json.Unmarshal([]byte(os.Getenv("JWK")), &jwk); err != nil {
		log.Fatal(err)
	}
	number := func(text string) *big.Int {
		return new(big.Int).SetBytes(must(base64.RawURLEncoding.DecodeString(text)))
	}
	return &rsa.PublicKey{N: number(jwk.N), E: int(number(jwk.E).Int64())}
}

func verify(token string) (jwt.Claims, error) {
	parsed, err := parser.Parse(token, func(*jwt.Token) (any, error) { return key, nil })
	if err != nil {
		return nil, err
	}
	return parsed.Claims, nil
}

func verifyWithLocalCache(token string) (jwt.Claims, error) {
	if entry, ok := localCache.Load(token); ok && time.Now().Before(entry.(cacheEntry).deadline) {
		return entry.(cacheEntry).claims, nil
	}
	claims, err := verify(token)
	if err == nil {
		localCache.Store(token, cacheEntry{claims, time.Now().Add(ttl)})
	}
	return claims, err
}

func verifyWithRedis(token string) (jwt.Claims, error) {
	digest := sha256.Sum256([]byte(token))
	name := string(digest[:])
	cached, err := sharedCache.Get(context.Background(), name).Bytes()
	if err == nil {
		var claims jwt.MapClaims
		err = json.Unmarshal(cached, &claims)
		return claims, err
	}

	claims, err := verify(token)
	if err != nil {
		return nil, err
	}
	return claims, sharedCache.Set(context.Background(), name, must(json.Marshal(claims)), ttl).Err()
}

func verifyHS256(token string) (*ownClaims, error) {
	claims := new(ownClaims)
	_, err := hs256Parser.ParseWithClaims(token, claims, func(*jwt.Token) (any, error) { return secret, nil })
	if err != nil {
		return nil, err
	}
	if claims.TokenType != "access" {
		return nil, errors.New("not an access token")
	}
	return claims, nil
}

func verifyWithDenylist(token string) (*ownClaims, error) {
	claims, err := verifyHS256(token)
	if err != nil {
		return nil, err
	}
	names := []string{"denied:token:" + claims.ID, "denied:user:" + claims.Subject}
	entries, err := sharedCache.MGet(context.Background(), names...).Result()
	if err != nil {
		return nil, err
	}
	cutoff, hasCutoff := entries[1].(string)
	if entries[0] != nil || (hasCutoff && claims.IssuedAt.Unix() <= must(strconv.ParseInt(cutoff, 10, 64))) {
		return nil, errors.New("revoked")
	}
	return claims, nil
}

// callNode is the least that a miss can cost with net/http: it has no timeout and no cache, and ignores the verdict.
func callNode(token string) (jwt.Claims, error) {
	request := must(http.NewRequest(http.MethodPost, nodeURL, strings.NewReader(`{"token":"`+token+`"}`)))
	request.Header = nodeHeader
	response, err := nodeTransport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, errors.New(response.Status)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return nil, err
}

func protect[C jwt.Claims](next http.Handler, check func(string) (C, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		claims, err := check(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
		if err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), claimsKey{}, claims)))
	})
}

func sendJSON(w http.ResponseWriter, body any) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(body); err != nil {
		log.Print(err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
