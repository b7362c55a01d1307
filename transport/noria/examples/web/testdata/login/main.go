// Command login is a gin application without a rate limiter, which e2e/interop puts behind a gateway. It is as lenient as gin allows.
package main

import (
	"log"
	"net/http"
	"os"
	"strings"
	"sync/atomic"

	"github.com/gin-gonic/gin"
)

func main() {
	var guesses atomic.Int64 // wrong passwords for ann
	router := gin.New()
	router.RedirectFixedPath, router.RemoveExtraSlash = true, true
	router.Any("/login", func(c *gin.Context) {
		var login struct {
			Username string `form:"username" json:"username" xml:"username"`
			Password string `form:"password" json:"password" xml:"password"`
		}
		err := c.ShouldBind(&login)
		switch user := strings.ToLower(strings.TrimSpace(login.Username)); {
		case err != nil:
			c.Status(http.StatusBadRequest)
		case c.Request.Method != http.MethodPost && login.Password == "":
			c.String(http.StatusOK, "form")
		case login.Password == user+"-secret":
			c.String(http.StatusOK, "welcome")
		default:
			if user == "ann" {
				guesses.Add(1)
			}
			c.Status(http.StatusUnauthorized)
		}
	})
	router.GET("/guesses", func(c *gin.Context) { c.JSON(http.StatusOK, guesses.Load()) })
	router.NoRoute(func(c *gin.Context) { c.String(http.StatusOK, "page") })
	log.Fatal(router.Run(os.Args[1]))
}
