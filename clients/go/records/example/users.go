package main

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"sync"

	"authmesh.invalid/authmesh/records"
)

// userStore stands in for your table of users. For brevity, a user's ID is their email address.
type userStore struct {
	iterations int
	passwords  sync.Map
}

type passwordHash struct{ salt, key string }

func (u *userStore) hash(password, salt string) (passwordHash, error) {
	key, err := pbkdf2.Key(sha256.New, password, []byte(salt), u.iterations, sha256.Size)
	return passwordHash{salt, string(key)}, err
}

func (u *userStore) load(email string) passwordHash {
	value, _ := u.passwords.Load(email)
	stored, _ := value.(passwordHash)
	return stored
}

func (u *userStore) exists(email string) bool { return u.load(email) != passwordHash{} }

// hashNewPassword is the place for your rules for passwords.
func (u *userStore) hashNewPassword(password string) (passwordHash, error) {
	if password == "" {
		return passwordHash{}, records.ErrInvalid
	}
	return u.hash(password, rand.Text())
}

func (u *userStore) setPassword(email string, hash passwordHash) { u.passwords.Store(email, hash) }

// withPassword calls signIn if the password is right. It discards the result if a reset or a deletion came in between.
func (u *userStore) withPassword(email, password string, signIn func() (any, error)) (any, error) {
	stored := u.load(email)
	if hash, err := u.hash(password, stored.salt); err == nil && hmac.Equal([]byte(hash.key), []byte(stored.key)) {
		if result, err := signIn(); u.load(email) == stored {
			return result, err
		}
	}
	return nil, records.ErrRefused
}

func (u *userStore) delete(email string) (undo func()) {
	stored, _ := u.passwords.LoadAndDelete(email)
	return func() { u.passwords.LoadOrStore(email, stored) }
}
