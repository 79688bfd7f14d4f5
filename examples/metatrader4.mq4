// The expert advisor behind `metatrader_bridge.py --mt4`. It has NEVER BEEN COMPILED: try it on a demo account.
//
// It carries out one request at a time, and decides nothing. A request is one line, with tabs between an id, the
// account, a deadline in seconds of UTC, a verb and its arguments. The answer is JSON with the same id.
#property strict

const int HISTORY_S = 30 * 86400;

int OnInit() { return EventSetMillisecondTimer(20) ? INIT_SUCCEEDED : INIT_FAILED; }

void OnDeinit(const int reason) { EventKillTimer(); }

void OnTimer() {
  // Renamed first, so that no request is carried out twice.
  if (!FileIsExist("quorum.request") || !FileMove("quorum.request", 0, "quorum.taken", FILE_REWRITE)) return;
  string words[];
  int file = FileOpen("quorum.taken", FILE_READ | FILE_TXT | FILE_ANSI);
  if (file == INVALID_HANDLE) return;
  int count = StringSplit(FileReadString(file), '\t', words);
  FileClose(file);
  if (count < 4) return;
  bool is_valid = IsConnected() && AccountNumber() == (int)words[1] && (long)TimeGMT() <= (long)words[2];
  string result = is_valid ? Answer(words) : "null";
  file = FileOpen("quorum.writing", FILE_WRITE | FILE_TXT | FILE_ANSI);
  FileWriteString(file, "{\"id\":\"" + words[0] + "\",\"result\":" + result + "}");
  FileClose(file);
  FileMove("quorum.writing", 0, "quorum.answer", FILE_REWRITE);
}

string Answer(string &w[]) {
  if (w[3] == "account") return DescribeAccount();
  if (w[3] == "symbol") return SymbolSelect(w[4], true) ? DescribeSymbol(w[4]) : "{}";
  ResetLastError();
  int ticket = -1;
  if (w[3] == "send") ticket = OrderSend(w[4], (int)w[5], (double)w[6], (double)w[7], (int)w[8], 0, 0, "quorum", (int)w[9]);
  if (w[3] == "delete" && OrderDelete((int)w[4])) ticket = (int)w[4];
  if (w[3] == "close_by" && OrderCloseBy((int)w[4], (int)w[5])) ticket = (int)w[4];
  return StringFormat("{\"ticket\":%d,\"error\":%d}", ticket, GetLastError());
}

string DescribeAccount() {
  string open = ListTickets(MODE_TRADES);
  string closed = ListTickets(MODE_HISTORY);
  if (open != ListTickets(MODE_TRADES)) return "null";  // the list has moved, so a ticket may have been skipped
  return StringFormat("{\"currency\":\"%s\",\"balance\":%.8f,\"may_trade\":%d,\"mode\":%d,\"tickets\":[",
                      AccountCurrency(), AccountBalance(), (int)IsTradeAllowed(), IsDemo() ? 0 : 2)
         + StringSubstr(open + closed, 1) + "]}";
}

string ListTickets(int pool) {
  string rows = "";
  for (int n = 0; n < (pool == MODE_TRADES ? OrdersTotal() : OrdersHistoryTotal()); n++) {
    if (!OrderSelect(n, SELECT_BY_POS, pool) || OrderType() > OP_SELLSTOP) continue;  // or a deposit
    if (pool == MODE_HISTORY && OrderCloseTime() < TimeCurrent() - HISTORY_S) continue;
    rows += StringFormat(",[%d,\"%s\",%d,%.8f,%d,%d,%.8f,%d,%.8f,%.8f]", OrderTicket(), OrderSymbol(), OrderType(),
                         OrderLots(), OrderMagicNumber(), (int)OrderOpenTime(), OrderOpenPrice(), (int)OrderCloseTime(),
                         pool == MODE_HISTORY ? OrderClosePrice() : 0.0, OrderCommission());
  }
  return rows;
}

string Property(string symbol, string name, int mode) { return StringFormat(",\"%s\":%.8f", name, MarketInfo(symbol, mode)); }

// Under the names of MetaTrader 5.
string DescribeSymbol(string s) {
  return StringFormat("{\"name\":\"%s\",\"currency_base\":\"%s\",\"currency_profit\":\"%s\",\"trade_mode\":%d", s,
                      SymbolInfoString(s, SYMBOL_CURRENCY_BASE), SymbolInfoString(s, SYMBOL_CURRENCY_PROFIT),
                      (int)SymbolInfoInteger(s, SYMBOL_TRADE_MODE))
    + Property(s, "volume_step", MODE_LOTSTEP) + Property(s, "volume_min", MODE_MINLOT) + Property(s, "volume_max", MODE_MAXLOT)
    + Property(s, "point", MODE_POINT) + Property(s, "trade_tick_size", MODE_TICKSIZE)
    + Property(s, "trade_contract_size", MODE_LOTSIZE) + Property(s, "expiration_time", MODE_EXPIRATION)
    + Property(s, "bid", MODE_BID) + Property(s, "ask", MODE_ASK) + Property(s, "time", MODE_TIME)
    + Property(s, "close_by", MODE_CLOSEBY_ALLOWED) + "}";
}
