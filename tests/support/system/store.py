"""An object store in memory. It passes the tests of the real stores in tests/connectors/store/test_store.py."""

from collections.abc import Callable, Iterator
from zlib import crc32

from quorum.connectors.store.protocol import Level, ListedObject, Names, checked
from quorum.schemas.errors import StoreError


class MemoryStore:
    where = "memory"

    def __init__(self, objects: dict[str, bytes]) -> None:
        self.objects = objects

    def _call[T](self, name: str, action: Callable[[], T]) -> T:
        return action()

    def get(self, key: str) -> bytes | None:
        return self._call("get", lambda: self.objects.get(checked(self.where, key)))

    def read(self, key: str, start: int, size: int) -> bytes:
        if (data := self.get(key)) is None:
            raise StoreError(f"{self.where}/{key}: does not exist")
        return data[start : start + size]

    def put(self, key: str, data: bytes) -> None:
        self._call("put", lambda: self.objects.update({checked(self.where, key): bytes(data)}))

    def create(self, key: str, data: bytes) -> bool:
        def create() -> bool:
            is_new = checked(self.where, key) not in self.objects
            self.objects.setdefault(key, data)
            return is_new

        return self._call("create", create)

    def delete(self, key: str) -> None:
        self._call("delete", lambda: self.objects.pop(checked(self.where, key), None))

    def list(self, prefix: str, after: str = "") -> Iterator[ListedObject]:
        def find() -> Iterator[ListedObject]:
            found = [(key, data) for key, data in self.objects.items() if key.startswith(prefix) and key > after]
            return (ListedObject(key, len(data), str(crc32(data))) for key, data in sorted(found))

        return self._call("list", find)

    def folders(self, prefix: str) -> Names:
        return self.level(prefix)[0]

    def level(self, prefix: str) -> Level:
        found = [(each, each.key.removeprefix(prefix).partition("/")) for each in self.list(prefix)]
        folders = {name for _, (name, slash, _) in found if slash}
        return sorted(folders), [each for each, (_, slash, _) in found if not slash]
