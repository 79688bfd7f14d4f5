"""The REST wire formats of Binance spot and USD-M futures."""
