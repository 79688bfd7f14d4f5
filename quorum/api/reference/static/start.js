SwaggerUIBundle({
  url: "/openapi.json",
  dom_id: "#reference",
  validatorUrl: null,
  showMutatedRequest: false, // keeps the proof out of the curl commands that the page shows
  requestInterceptor(request) {
    request.headers["X-Quorum-Proof"] = localStorage.getItem("quorum-proof") ?? "";
    return request;
  },
});
