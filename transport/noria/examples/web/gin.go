package web

import (
	"net/http"

	"github.com/gin-gonic/gin"
)

// Gin adds the service to router.
func Gin(router gin.IRoutes, all, searches Middleware) {
	router.GET("/orders/:id", GinLimit(all), func(c *gin.Context) {
		c.String(http.StatusOK, "order %s\n", c.Param("id"))
	})
	router.GET("/shops/:shop/search", GinLimit(searches), func(c *gin.Context) {
		c.String(http.StatusOK, "offers of %s\n", c.Param("shop"))
	})
}

// GinLimit adapts limit to gin. With gin.WrapH, later handlers would run even after a rejection.
func GinLimit(limit Middleware) gin.HandlerFunc {
	return func(c *gin.Context) {
		c.Request.Pattern = c.FullPath()
		for _, p := range c.Params {
			c.Request.SetPathValue(p.Key, p.Value)
		}
		limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			c.Next() // inside limit, which holds concurrency slots until it returns
		})).ServeHTTP(c.Writer, c.Request)
		c.Abort() // after a rejection, this skips the handlers
	}
}
