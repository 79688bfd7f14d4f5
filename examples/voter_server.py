"""A voter that speaks OpenAI's protocol: `python voter_server.py 8000`. See docs/voting.md."""

import json
import sys
from wsgiref.simple_server import make_server


def vote(request, respond):
    """Answer one chat completion. Its last message is the question."""
    question = json.loads(request["wsgi.input"].read(int(request["CONTENT_LENGTH"])))["messages"][-1]["content"]
    rsi = float(question.split("\nRSI")[1].split()[1])
    answer = {"action": "BUY" if rsi < 35 else "HOLD", "confidence": 0.6, "reasoning": f"RSI is {rsi}."}
    respond("200 OK", [("Content-Type", "application/json")])
    return [json.dumps({"choices": [{"message": {"content": json.dumps(answer)}}]}).encode()]


server = make_server("127.0.0.1", int(sys.argv[1]), vote)
print(f"http://127.0.0.1:{server.server_port}/v1", flush=True)
server.serve_forever()
