import static io.qdrant.client.ConditionFactory.*;
import static io.qdrant.client.PointIdFactory.id;
import static io.qdrant.client.QueryFactory.*;
import static io.qdrant.client.ValueFactory.value;
import static io.qdrant.client.VectorFactory.vector;
import static io.qdrant.client.VectorsFactory.namedVectors;
import static org.junit.Assert.*;

import io.grpc.Status;
import io.qdrant.client.ExpressionFactory;
import io.qdrant.client.QdrantClient;
import io.qdrant.client.QdrantGrpcClient;
import io.qdrant.client.VectorInputFactory;
import io.qdrant.client.grpc.Collections.*;
import io.qdrant.client.grpc.Common.*;
import io.qdrant.client.grpc.Points.*;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.logging.StreamHandler;
import org.junit.*;
import org.junit.rules.TemporaryFolder;

/** Qdrant's Java client against a real server, over gRPC. Each test starts with four cities. */
public class QdrantClientTest {
  private static final String CITIES = "cities";

  @ClassRule public static final TemporaryFolder folder = new TemporaryFolder();
  private static final List<String> warnings = new CopyOnWriteArrayList<>();
  private static Server server;
  private static QdrantClient client;

  @BeforeClass
  public static void connect() throws Exception {
    Logger.getLogger("").addHandler(new StreamHandler() {
      @Override
      public void publish(LogRecord record) {
        if (record.getLevel() == Level.WARNING) {
          warnings.add(record.getMessage());
        }
      }
    });
    server = new Server(folder.getRoot().toPath().resolve("data"));
    client = new QdrantClient(QdrantGrpcClient.newBuilder("127.0.0.1", server.grpcPort, false).build());
  }

  @AfterClass
  public static void disconnect() throws Exception {
    client.close();
    server.close();
  }

  @Before
  public void createCities() throws Exception {
    var dense = VectorParams.newBuilder().setSize(2).setDistance(Distance.Dot).build();
    client.createCollectionAsync(CreateCollection.newBuilder()
        .setCollectionName(CITIES)
        .setVectorsConfig(VectorsConfig.newBuilder().setParamsMap(VectorParamsMap.newBuilder().putMap("dense", dense)))
        .setSparseVectorsConfig(SparseVectorConfig.newBuilder().putMap("words", SparseVectorParams.getDefaultInstance()))
        .build()).get();
    client.createPayloadIndexAsync(CITIES, "country", PayloadSchemaType.Keyword, null, true, null, null).get();
    client.createPayloadIndexAsync(CITIES, "founded", PayloadSchemaType.Integer, null, true, null, null).get();
    client.upsertAsync(CITIES, List.of(
        city(id(1), 4, "de", 1237, 13.4, 52.5),
        city(id(2), 3, "de", 1158, 11.6, 48.1),
        city(id(3), 2, "fr", -250, 2.35, 48.9),
        city(id(4), 1, "it", -753, 12.5, 41.9))).get();
  }

  @After
  public void deleteCities() throws Exception {
    client.deleteCollectionAsync(CITIES).get();
  }

  /** The client compares its version with the server's when it connects. */
  @Test
  public void logsNoWarning() {
    assertEquals(List.of(), warnings);
  }

  @Test
  public void collections() throws Exception {
    assertEquals(List.of(CITIES), client.listCollectionsAsync().get());
    var info = client.getCollectionInfoAsync(CITIES).get();
    assertEquals(4, info.getPointsCount());
    assertEquals(2, info.getConfig().getParams().getVectorsConfig().getParamsMap().getMapOrThrow("dense").getSize());
    assertEquals(PayloadSchemaType.Keyword, info.getPayloadSchemaOrThrow("country").getDataType());

    client.createAliasAsync("towns", CITIES).get();
    assertEquals(4, (long) client.countAsync("towns").get());

    assertFalse(client.collectionExistsAsync("villages").get());
    var missing = assertThrows(ExecutionException.class, () -> client.countAsync("villages").get());
    assertEquals(Status.Code.NOT_FOUND, Status.fromThrowable(missing).getCode());
  }

  @Test
  public void points() throws Exception {
    var oslo = id(UUID.fromString("550e8400-e29b-41d4-a716-446655440000"));
    client.upsertAsync(CITIES, List.of(city(oslo, 5, "no", 1040, 10.7, 59.9))).get();
    client.setPayloadAsync(CITIES, Map.of("capital", value(true)), oslo, true, null, null).get();
    var stored = client.retrieveAsync(CITIES, oslo, true, true, null).get().get(0);
    assertEquals(value(1040), stored.getPayloadOrThrow("founded"));
    assertEquals(value(true), stored.getPayloadOrThrow("capital"));
    assertEquals(List.of(5f, 1f), stored.getVectors().getVectors().getVectorsOrThrow("dense").getDense().getDataList());

    client.deleteAsync(CITIES, must(matchKeyword("country", "de"))).get();
    var page = client.scrollAsync(ScrollPoints.newBuilder().setCollectionName(CITIES).setLimit(2).build()).get();
    assertEquals(List.of(id(3), id(4)), page.getResultList().stream().map(RetrievedPoint::getId).toList());
    assertEquals(oslo, page.getNextPageOffset());
  }

  @Test
  public void filters() throws Exception {
    expectHits(query().setFilter(must(matchKeyword("country", "de"))), 1, 2);
    expectHits(query().setFilter(must(matchExceptKeywords("country", List.of("de", "it")))), 3);
    expectHits(query().setFilter(must(range("founded", Range.newBuilder().setGt(-753).setLte(1158).build()))), 2, 3);
    expectHits(query().setFilter(must(geoRadius("at", 52, 13, 100_000))), 1);
    expectHits(query().setFilter(Filter.newBuilder().addMustNot(hasId(List.of(id(1), id(3))))), 2, 4);
  }

  @Test
  public void queries() throws Exception {
    var byVector = query().setUsing("dense").setQuery(nearest(-1f, 0f));
    expectHits(byVector, 4, 3, 2, 1);
    assertEquals(-1, client.queryAsync(byVector.build()).get().get(0).getScore(), 0);
    expectHits(query().setQuery(orderBy("founded")).setLimit(2), 4, 3);
    var example = RecommendInput.newBuilder().addPositive(VectorInputFactory.vectorInput(2)).build();
    expectHits(query().setUsing("dense").setQuery(recommend(example)), 1, 3, 4);

    var hybrid = query()
        .addPrefetch(PrefetchQuery.newBuilder().setUsing("dense").setQuery(nearest(1f, 0f)).setLimit(3))
        .addPrefetch(PrefetchQuery.newBuilder().setUsing("words").setQuery(nearest(List.of(1f), List.of(2))));
    expectHits(hybrid.setQuery(fusion(Fusion.RRF)), 3, 1, 2);
    var newest = Formula.newBuilder().setExpression(ExpressionFactory.variable("founded")).build();
    expectHits(hybrid.setQuery(formula(newest)), 1, 2, 3);
  }

  @Test
  public void groupsAndFacets() throws Exception {
    var groups = client.queryGroupsAsync(QueryPointGroups.newBuilder()
        .setCollectionName(CITIES).setUsing("dense").setQuery(nearest(1f, 0f)).setGroupBy("country").build()).get();
    assertEquals(List.of("de 2", "fr 1", "it 1"),
        groups.stream().map(group -> group.getId().getStringValue() + " " + group.getHitsCount()).toList());
    var facets = client.facetAsync(FacetCounts.newBuilder().setCollectionName(CITIES).setKey("country").build()).get();
    assertEquals(List.of("de 2", "fr 1", "it 1"),
        facets.stream().map(hit -> hit.getValue().getStringValue() + " " + hit.getCount()).toList());
  }

  @Test
  public void snapshots() throws Exception {
    var snapshot = client.createSnapshotAsync(CITIES).get();
    assertTrue(snapshot.getSize() > 0);
    assertEquals(List.of(snapshot), client.listSnapshotAsync(CITIES).get());
    client.deleteSnapshotAsync(CITIES, snapshot.getName()).get();
    assertEquals(List.of(), client.listSnapshotAsync(CITIES).get());
  }

  /** Returns a point with the dense vector (size, 1), and a sparse vector with the index size. */
  private static PointStruct city(PointId id, int size, String country, long founded, double lon, double lat) {
    return PointStruct.newBuilder()
        .setId(id)
        .setVectors(namedVectors(Map.of("dense", vector(size, 1f), "words", vector(List.of(1f), List.of(size)))))
        .putPayload("country", value(country))
        .putPayload("founded", value(founded))
        .putPayload("at", value(Map.of("lon", value(lon), "lat", value(lat))))
        .build();
  }

  private static QueryPoints.Builder query() {
    return QueryPoints.newBuilder().setCollectionName(CITIES);
  }

  private static Filter must(Condition condition) {
    return Filter.newBuilder().addMust(condition).build();
  }

  private static void expectHits(QueryPoints.Builder query, long... ids) throws Exception {
    var hits = client.queryAsync(query.build()).get();
    assertArrayEquals(query.toString(), ids, hits.stream().mapToLong(hit -> hit.getId().getNum()).toArray());
  }
}
