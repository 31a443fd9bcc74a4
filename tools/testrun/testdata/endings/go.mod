module endings

go 1.27
