module authmesh.invalid/interfaces

go 1.24

require authmesh.invalid/authmesh v0.0.0

replace authmesh.invalid/authmesh => ../../../../../clients/go
