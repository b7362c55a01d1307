package web

import (
	"net/http"

	"github.com/labstack/echo/v5"
)

// Echo adds the service to router, using WrapMiddleware.
func Echo(router *echo.Echo, all, searches Middleware) {
	router.GET("/orders/:id", func(c *echo.Context) error {
		return c.String(http.StatusOK, "order "+c.Param("id")+"\n")
	}, echo.WrapMiddleware(all))
	router.GET("/shops/:shop/search", func(c *echo.Context) error {
		return c.String(http.StatusOK, "offers of "+c.Param("shop")+"\n")
	}, echo.WrapMiddleware(searches))
}
