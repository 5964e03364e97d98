FROM debian
COPY database shop.py /
USER postgres
