module authmesh.invalid/authmesh

go 1.24
