"""The reference of the API: its OpenAPI document, and Swagger UI to browse it."""
