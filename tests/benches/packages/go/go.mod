module authmesh.invalid/benchmark

go 1.24

require authmesh.invalid/authmesh v0.0.0

require github.com/golang-jwt/jwt/v5 v5.4.0

replace authmesh.invalid/authmesh => ../../../../clients/go
